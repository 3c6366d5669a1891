//! A server as far as the orders of routers go: it remembers what it has decided, as a server's log
//! does, and fails as it is told to.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures::stream::Empty;
use tokio::net::TcpListener;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};
use vmemkv_proto::internal::v1::node_server::{Node, NodeServer};
use vmemkv_proto::internal::v1::{
    EndMoveRequest, EndMoveResponse, ExecMergeRequest, ExecMergeResponse, ExecSplitRequest,
    ExecSplitResponse, GetMoveRequest, GetMoveResponse, ImportShardRequest, ImportShardResponse,
    MapChangedRequest, MapChangedResponse, PrepareImportRequest, PrepareImportResponse,
    ProposeSplitKeyRequest, ProposeSplitKeyResponse, RecoverRequest, RecoverResponse,
    SealMoveRequest, StartMoveRequest, StartMoveResponse, exec_merge_response as merge,
    exec_split_response as split,
};

use super::fake_moves::Moves;

/// How an order is met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Meet {
    /// Executed, and answered.
    Obey,
    /// Durably refused, and answered.
    Refuse,
    /// Executed; the answer is lost.
    ObeyAndLose,
    /// Durably refused; the answer is lost.
    RefuseAndLose,
    /// Not executed: the order is lost.
    Lose,
}

#[derive(Default)]
pub struct Script {
    /// How the next orders are met; behind them: obeyed.
    pub meet: VecDeque<Meet>,
    /// The key that it proposes.
    pub key: Option<Vec<u8>>,
    /// How many more requests for a key find its map too old.
    pub lags: usize,
    /// All orders that came.
    pub orders: Vec<ExecSplitRequest>,
    /// What was decided, by operation.
    pub decided: BTreeMap<u64, bool>,
    /// All orders to merge that came.
    pub merges: Vec<ExecMergeRequest>,
    /// Of a version that knows no merges.
    pub too_old: bool,
    /// The moves that it is part of.
    pub moves: Moves,
    /// Hints that came.
    pub hints: Vec<u64>,
}

impl Script {
    /// Meets an order; whether it is done, or what the router sees instead of an answer.
    fn decide(&mut self, operation_id: u64) -> Result<bool, Status> {
        let meet = self.meet.pop_front().unwrap_or(Meet::Obey);
        if meet == Meet::Lose {
            return Err(Status::unavailable("lost"));
        }
        let obeys = matches!(meet, Meet::Obey | Meet::ObeyAndLose);
        // The first decision stays.
        let done = *self.decided.entry(operation_id).or_insert(obeys);
        if matches!(meet, Meet::ObeyAndLose | Meet::RefuseAndLose) {
            return Err(Status::unavailable("the answer is lost"));
        }
        Ok(done)
    }
}

/// A running fake; it ends with the runtime of its test.
#[derive(Clone)]
pub struct FakeNode {
    pub address: SocketAddr,
    script: Arc<Mutex<Script>>,
}

impl FakeNode {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let node = Self { address, script: Arc::default() };
        let service = NodeServer::new(node.clone());
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true))),
        );
        node
    }

    pub fn with<T>(&self, change: impl FnOnce(&mut Script) -> T) -> T {
        change(&mut self.script.lock().unwrap())
    }

    /// How the next orders are met.
    pub fn meets(&self, meet: &[Meet]) {
        self.with(|script| script.meet = meet.iter().copied().collect());
    }

    /// How many orders have come.
    pub fn orders(&self) -> usize {
        self.with(|script| script.orders.len())
    }
}

#[tonic::async_trait]
impl Node for FakeNode {
    async fn propose_split_key(
        &self,
        _: Request<ProposeSplitKeyRequest>,
    ) -> Result<Response<ProposeSplitKeyResponse>, Status> {
        self.with(|script| {
            if script.lags > 0 {
                script.lags -= 1;
                return Err(Status::failed_precondition("the shard is not served here"));
            }
            Ok(Response::new(ProposeSplitKeyResponse { key: script.key.clone().map(Into::into) }))
        })
    }

    async fn exec_split(
        &self,
        request: Request<ExecSplitRequest>,
    ) -> Result<Response<ExecSplitResponse>, Status> {
        let order = request.into_inner();
        let done = self.with(|script| {
            script.orders.push(order.clone());
            script.decide(order.operation_id)
        })?;
        let reason = "no room".to_owned();
        let outcome = match done {
            true => split::Outcome::Done(split::Done {}),
            false => split::Outcome::Refused(split::Refused { reason }),
        };
        Ok(Response::new(ExecSplitResponse { outcome: Some(outcome) }))
    }

    async fn exec_merge(
        &self,
        request: Request<ExecMergeRequest>,
    ) -> Result<Response<ExecMergeResponse>, Status> {
        let order = request.into_inner();
        let done = self.with(|script| {
            if script.too_old {
                return Err(Status::unimplemented("ExecMerge"));
            }
            if order.to.is_none() {
                return Err(Status::failed_precondition("for nobody"));
            }
            script.merges.push(order);
            script.decide(order.operation_id)
        })?;
        let reason = "no room".to_owned();
        let outcome = match done {
            true => merge::Outcome::Done(merge::Done {}),
            false => merge::Outcome::Refused(merge::Refused { reason }),
        };
        Ok(Response::new(ExecMergeResponse { outcome: Some(outcome) }))
    }

    async fn prepare_import(
        &self,
        request: Request<PrepareImportRequest>,
    ) -> Result<Response<PrepareImportResponse>, Status> {
        Ok(Response::new(self.with(|script| script.moves.prepare(request.into_inner()))))
    }

    async fn start_move(
        &self,
        request: Request<StartMoveRequest>,
    ) -> Result<Response<StartMoveResponse>, Status> {
        Ok(Response::new(self.with(|script| script.moves.start(request.get_ref()))))
    }

    async fn get_move(
        &self,
        request: Request<GetMoveRequest>,
    ) -> Result<Response<GetMoveResponse>, Status> {
        self.with(|script| {
            if script.too_old {
                return Err(Status::unimplemented("GetMove"));
            }
            script.moves.get(request.get_ref()).map(Response::new)
        })
    }

    async fn seal_move(
        &self,
        request: Request<SealMoveRequest>,
    ) -> Result<Response<GetMoveResponse>, Status> {
        self.with(|script| script.moves.seal(request.get_ref())).map(Response::new)
    }

    async fn end_move(
        &self,
        request: Request<EndMoveRequest>,
    ) -> Result<Response<EndMoveResponse>, Status> {
        self.with(|script| script.moves.end(request.get_ref()));
        Ok(Response::new(EndMoveResponse {}))
    }

    type ImportShardStream = Empty<Result<ImportShardResponse, Status>>;

    async fn import_shard(
        &self,
        _: Request<Streaming<ImportShardRequest>>,
    ) -> Result<Response<Self::ImportShardStream>, Status> {
        Err(Status::unimplemented("ImportShard"))
    }

    async fn map_changed(
        &self,
        request: Request<MapChangedRequest>,
    ) -> Result<Response<MapChangedResponse>, Status> {
        self.with(|script| script.hints.push(request.into_inner().map_version));
        Ok(Response::new(MapChangedResponse {}))
    }

    async fn recover(
        &self,
        _: Request<RecoverRequest>,
    ) -> Result<Response<RecoverResponse>, Status> {
        Err(Status::unimplemented("routers never ask for it"))
    }
}
