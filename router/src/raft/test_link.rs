//! The ways between the members of a group, where tests cut them.
//!
//! Invariant: while a member is cut off, no call of it reaches another one, and none reaches it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tonic::{Request, Response, Status};
use vmemkv_proto::internal::v1 as internal;
use vmemkv_proto::internal::v1::raft_server::Raft;

use crate::service::raft::RaftService;

/// The ways of one group; cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Ways {
    /// The member that is cut off; 0: none.
    cut_off: Arc<AtomicU64>,
    /// Whoever sends this member the entry which makes it the only voter is cut off; 0: none.
    heir: Arc<AtomicU64>,
}

impl Ways {
    pub(super) fn cut_off(&self, id: u64) {
        self.cut_off.store(id, Ordering::SeqCst);
    }

    pub(super) fn cut_before_it_votes_alone(&self, id: u64) {
        self.heir.store(id, Ordering::SeqCst);
    }

    pub(super) fn is_cut(&self) -> bool {
        self.cut_off.load(Ordering::SeqCst) != 0
    }

    pub(super) fn mend(&self) {
        self.cut_off.store(0, Ordering::SeqCst);
    }

    fn look_at(&self, request: &internal::AppendEntriesRequest) {
        let entry = format!(r#""configs":[[{}]]"#, self.heir.load(Ordering::SeqCst));
        if String::from_utf8_lossy(&request.payload).contains(&entry)
            && self.heir.swap(0, Ordering::SeqCst) != 0
        {
            self.cut_off(request.sender_id);
        }
    }

    fn pass(&self, sender: u64, target: u64) -> Result<(), Status> {
        let cut_off = self.cut_off.load(Ordering::SeqCst);
        if cut_off != 0 && (cut_off == sender || cut_off == target) {
            return Err(Status::unavailable("the way is cut"));
        }
        Ok(())
    }
}

/// The end of the ways to one member.
pub(super) struct Link {
    pub(super) ways: Ways,
    pub(super) raft: RaftService,
}

#[tonic::async_trait]
impl Raft for Link {
    async fn append_entries(
        &self,
        request: Request<internal::AppendEntriesRequest>,
    ) -> Result<Response<internal::AppendEntriesResponse>, Status> {
        self.ways.look_at(request.get_ref());
        self.ways.pass(request.get_ref().sender_id, request.get_ref().target_id)?;
        self.raft.append_entries(request).await
    }

    async fn vote(
        &self,
        request: Request<internal::VoteRequest>,
    ) -> Result<Response<internal::VoteResponse>, Status> {
        self.ways.pass(request.get_ref().sender_id, request.get_ref().target_id)?;
        self.raft.vote(request).await
    }

    async fn install_snapshot(
        &self,
        request: Request<internal::InstallSnapshotRequest>,
    ) -> Result<Response<internal::InstallSnapshotResponse>, Status> {
        self.ways.pass(request.get_ref().sender_id, request.get_ref().target_id)?;
        self.raft.install_snapshot(request).await
    }

    /// Asked by whoever has no name yet: it decides nothing about a group that runs.
    async fn probe(
        &self,
        request: Request<internal::ProbeRequest>,
    ) -> Result<Response<internal::ProbeResponse>, Status> {
        self.raft.probe(request).await
    }

    async fn read_index(
        &self,
        request: Request<internal::ReadIndexRequest>,
    ) -> Result<Response<internal::ReadIndexResponse>, Status> {
        self.ways.pass(request.get_ref().sender_id, request.get_ref().target_id)?;
        self.raft.read_index(request).await
    }
}
