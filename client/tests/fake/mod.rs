//! A cluster in this process: servers and a router that share one state, speak the API over real
//! connections, and fail as they are told. Shards split and move when a test says so, or between
//! the answers of scans.

#![allow(dead_code, unreachable_pub, missing_docs, clippy::unwrap_used)]

mod atomic;
mod door;
mod frame;
mod kv;
mod router;
mod state;
mod watch;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tower::util::MapResponseLayer;
use vmemkv_proto::limits::MAX_MESSAGE_BYTES;
use vmemkv_proto::v1::kv_server::{Kv, KvServer};
use vmemkv_proto::v1::router_server::RouterServer;
use vmemkv_secure::transport::encoded;

pub use self::door::Farewell;
pub use self::kv::FakeKv;
pub use self::router::FakeRouter;
pub use self::state::{Fate, Fault, State};

/// Streams that a server takes of one connection at once. More wait, as with real ones.
pub const MAX_STREAMS: u32 = 1024;

const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The cluster; dropping it ends it.
pub struct Fake {
    pub state: Arc<Mutex<State>>,
    pub router: String,
    pub locates: Arc<AtomicUsize>,
    tasks: Vec<JoinHandle<()>>,
    /// Bound, and not listening: else the port of a killed server may go to a server of another test, which answers.
    _ports: Vec<TcpSocket>,
}

impl Fake {
    /// So many nodes, and one shard on the first; the map is watched only if `watched`.
    pub async fn start(nodes: u64, watched: bool) -> Self {
        Self::start_with(nodes, watched, false).await
    }

    /// One that honours request ids, and says so.
    pub async fn start_named(nodes: u64) -> Self {
        Self::start_with(nodes, true, true).await
    }

    async fn start_with(nodes: u64, watched: bool, named: bool) -> Self {
        let mut state = State::default();
        (state.knows_request_ids, state.says_request_ids) = (named, named);
        let state = Arc::new(Mutex::new(state));
        let (mut tasks, mut ports) = (Vec::new(), Vec::new());
        for node in 1..=nodes {
            let port = TcpSocket::new_v4().unwrap();
            port.set_reuseaddr(true).unwrap();
            port.bind(ANY).unwrap();
            let kv = FakeKv { node, state: Arc::clone(&state) };
            let (address, task) = serve_at(port.local_addr().unwrap(), kv).await;
            ports.push(port);
            state.lock().addresses.insert(node, address.to_string());
            tasks.push(task);
        }
        state.lock().first_shard();
        let locates = Arc::new(AtomicUsize::new(0));
        let router =
            FakeRouter { state: Arc::clone(&state), locates: Arc::clone(&locates), watched };
        let listener = TcpListener::bind(ANY).await.unwrap();
        let address = listener.local_addr().unwrap();
        tasks.push(tokio::spawn(async move {
            let kv = FakeKv { node: 0, state: Arc::clone(&router.state) };
            let server = Server::builder()
                .add_service(RouterServer::new(router))
                .add_optional_service(named.then(|| KvServer::new(kv)));
            server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
        }));
        Self { state, router: address.to_string(), locates, tasks, _ports: ports }
    }

    pub fn locates(&self) -> usize {
        self.locates.load(Ordering::SeqCst)
    }

    /// Another server process for a node, at another address; the old one goes on.
    pub async fn restart(&mut self, node: u64) {
        let (address, task) = serve(FakeKv { node, state: Arc::clone(&self.state) }).await;
        self.tasks.push(task);
        self.state.lock().move_node(node, address.to_string());
    }

    /// From now on the node is reached at another address, where the first connection gets this farewell once
    /// a request has come; later ones reach the node.
    pub async fn shut_once(&mut self, node: u64, farewell: Farewell) {
        let server = self.state.lock().addresses[&node].clone();
        let (address, task) = door::open(server, farewell).await;
        self.tasks.push(task);
        self.state.lock().move_node(node, address.to_string());
    }

    /// Ends the first server process of a node, connections included.
    pub fn kill(&mut self, node: usize) {
        self.tasks[node - 1].abort();
    }

    pub fn fault(&self, method: &'static str, fault: Fault) {
        self.state.lock().faults.entry(method).or_default().push_back(fault);
    }

    pub fn calls(&self, method: &str) -> usize {
        self.state.lock().calls.get(method).copied().unwrap_or(0)
    }

    pub fn fill(&self, keys: usize) -> Vec<String> {
        let names: Vec<_> = (0..keys).map(|n| format!("key{n:05}")).collect();
        let mut state = self.state.lock();
        for name in &names {
            state.data.insert(name.clone().into_bytes(), format!("value of {name}").into());
        }
        names
    }

    /// Cuts before each of these keys; the parts go to the nodes in turn.
    pub fn cut(&self, keys: &[&str]) {
        let mut state = self.state.lock();
        for (turn, key) in keys.iter().enumerate() {
            state.split(key.as_bytes());
            let nodes = state.addresses.len() as u64;
            state.move_shard(key.as_bytes(), (turn as u64 + 1) % nodes + 1);
        }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Waits until something has come about.
pub async fn until(is_so: impl Fn() -> bool) {
    let since = Instant::now();
    while !is_so() {
        assert!(since.elapsed() < Duration::from_secs(30), "it does not come about");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// Serves anything that speaks the API.
pub async fn serve(kv: impl Kv) -> (SocketAddr, JoinHandle<()>) {
    serve_at(ANY, kv).await
}

async fn serve_at(address: SocketAddr, kv: impl Kv) -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind(address).await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = KvServer::new(kv)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let task = tokio::spawn(async move {
        let server = Server::builder().max_concurrent_streams(MAX_STREAMS);
        let server = server.layer(MapResponseLayer::new(encoded::unwrap)).add_service(service);
        server.serve_with_incoming(TcpListenerStream::new(listener)).await.unwrap();
    });
    (address, task)
}
