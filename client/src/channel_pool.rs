//! [`ChannelPool`]: connections to nodes, by address.
//!
//! Owns the connections. Invariants: an address is resolved anew for every new connection; a
//! connection that failed or ended is not handed out again; who waits for a connection that cannot be made
//! learns so together with the others; nodes that nobody has asked for lately are forgotten; no call waits for a stream
//! of its connection behind others, which may stay for as long as their callers like.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use vmemkv_proto::limits::{ANSWER_WINDOW_BYTES, HTTP2_FRAME_BYTES};
use vmemkv_proto::{ErrorKind, peer};
use vmemkv_secure::{Channel, LinkSettings, Wire};
use vmemkv_trace::Call;

use crate::config::Config;
use crate::deadline::Deadline;
use crate::error::{Error, Result};

/// How long making a connection may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE: Duration = Duration::from_secs(10);
/// A ping waits behind what the socket still has to send, such as a large value on a slow way.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Room for a thousand answers that nobody reads, so that they do not stall the others on their connection.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// Calls that are under way on a connection; further ones take the next. Servers take a thousand streams of a
/// connection at once, and more wait there without a word.
const STREAMS: usize = 768;
/// Connections to a node for calls that find the usual ones full. They stay, so that a high load costs no handshakes.
const SPARES: usize = 8;
/// Watches that begin on a connection; then it is left to them. Fewer than [`STREAMS`], since each gets its own copy of a
/// change out of the connection's share of the server's buffers.
const WATCHES: usize = 256;
/// A connection is not replaced for its silence before this age: each call with a deadline too short for its answer would
/// make all others wait for a handshake.
const MIN_AGE: Duration = Duration::from_secs(1);
/// A node that was not asked for this long is forgotten.
const IDLE: Duration = Duration::from_secs(600);

/// Connections to nodes; clones share them.
#[derive(Clone, Debug)]
pub(crate) struct ChannelPool {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    connections_per_node: usize,
    user_agent: String,
    wire: Wire,
    nodes: Mutex<HashMap<String, Arc<Node>>>,
}

#[derive(Debug)]
struct Node {
    address: String,
    /// The usual ones, then [`SPARES`].
    slots: Vec<Slot>,
    next: AtomicUsize,
    last_used: Mutex<Instant>,
    /// See [`ChannelPool::lasting`].
    lasting: OnceLock<Channel>,
}

/// A place for one connection.
#[derive(Debug, Default)]
struct Slot {
    state: Mutex<SlotState>,
    /// Held while a connection is made.
    connecting: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct SlotState {
    channel: Option<Channel>,
    /// When it was made.
    made: Option<Instant>,
    /// How many watches have begun on it.
    watches: usize,
    /// Each [`Seat`] on it has a clone.
    seats: Arc<()>,
    /// See [`Connection::keeps_key_order`].
    keeps_key_order: bool,
    /// Counts connections made and attempts that failed.
    generation: u64,
    /// Why the last attempt failed.
    failure: Option<Error>,
}

/// One call's part of a connection.
#[derive(Clone, Debug)]
struct Seat {
    channel: Channel,
    generation: u64,
    taken: Arc<()>,
}

/// A connection that was handed out. Keep it until the call has ended: so long it counts among the [`STREAMS`].
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    node: Arc<Node>,
    slot: usize,
    seat: Seat,
    /// When it was asked for.
    asked: Instant,
}

impl ChannelPool {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            shared: Arc::new(Shared {
                connections_per_node: config.connections_per_node.max(1),
                user_agent: config.user_agent.clone(),
                wire: config.wire.clone(),
                nodes: Mutex::default(),
            }),
        }
    }

    /// A connection to an address, made if need be. An error means that nothing was sent.
    pub(crate) async fn get(&self, address: &str, deadline: Deadline) -> Result<Connection> {
        let asked = Instant::now();
        let node = self.node(address, asked);
        let turn = node.next.fetch_add(1, Ordering::Relaxed) % self.shared.connections_per_node;
        let mut full = 0;
        loop {
            let slot = (turn + full) % node.slots.len();
            let seat = match node.slots[slot].current() {
                Ok(seat) => seat,
                Err(seen) => {
                    let connecting = self.connect(&node, slot, seen);
                    let connected = deadline.read("connect", connecting).await;
                    connected.map_err(|error| error.context(address))?
                }
            };
            if !seat.is_excess() {
                return Ok(Connection { node, slot, seat, asked });
            }
            if full + 1 < node.slots.len() {
                full += 1;
            } else {
                // The last one is left to its calls, and a new one takes its place.
                node.slots[slot].retire(seat.generation);
            }
        }
    }

    fn node(&self, address: &str, now: Instant) -> Arc<Node> {
        let mut nodes = self.shared.nodes.lock();
        if let Some(node) = nodes.get(address) {
            *node.last_used.lock() = now;
            return Arc::clone(node);
        }
        nodes.retain(|_, node| now.duration_since(*node.last_used.lock()) < IDLE);
        let node = Arc::new(Node {
            address: address.to_owned(),
            slots: (0..self.shared.connections_per_node + SPARES)
                .map(|_| Slot::default())
                .collect(),
            next: AtomicUsize::new(0),
            last_used: Mutex::new(now),
            lasting: OnceLock::new(),
        });
        nodes.insert(address.to_owned(), Arc::clone(&node));
        node
    }

    /// Makes a connection, or waits for the one who does; `seen` is the generation that had none.
    async fn connect(&self, node: &Arc<Node>, slot: usize, seen: u64) -> Result<Seat> {
        let alone = Arc::clone(&node.slots[slot].connecting).lock_owned().await;
        {
            let state = node.slots[slot].state.lock();
            match (&state.channel, &state.failure) {
                (Some(channel), _) => return Ok(state.seat(channel.clone())),
                // Somebody has tried since.
                (None, Some(failure)) if state.generation > seen => return Err(failure.clone()),
                _ => {}
            }
        }
        // No caller's own task: of many with little time each would begin a connection, and none see it made.
        let (pool, node) = (self.clone(), Arc::clone(node));
        let made = tokio::spawn(async move {
            let _alone = alone;
            node.slots[slot].keep(pool.dial(&node.address).await)
        });
        made.await.map_err(|error| Error::refused(ErrorKind::Cancelled, error.to_string()))?
    }

    async fn dial(&self, address: &str) -> Result<Channel> {
        let origin = format!("http://{address}").parse().map_err(invalid("address"))?;
        let user_agent = self.shared.user_agent.parse().map_err(invalid("user_agent"))?;
        let link = self.shared.wire.link(LinkSettings {
            origin,
            user_agent,
            stream_window_bytes: ANSWER_WINDOW_BYTES,
            connection_window_bytes: CONNECTION_WINDOW_BYTES,
            keepalive: KEEPALIVE,
            keepalive_timeout: KEEPALIVE_TIMEOUT,
        });
        let reason = match tokio::time::timeout(CONNECT_TIMEOUT, link).await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(error)) => chain(&*error),
            Err(_) => "no answer".to_owned(),
        };
        Err(Error::refused(ErrorKind::Unavailable, format!("cannot connect: {reason}")))
    }

    /// A channel to the node of `connection` that connects whenever it has to: for stubs that users keep.
    pub(crate) fn lasting(&self, connection: &Connection) -> Result<Channel> {
        let Node { address, lasting, .. } = &*connection.node;
        let endpoint = peer::endpoint(address)
            .map_err(invalid("address"))?
            .user_agent(self.shared.user_agent.clone())
            .map_err(invalid("user_agent"))?
            .keep_alive_while_idle(true)
            .max_frame_size(HTTP2_FRAME_BYTES)
            .initial_stream_window_size(ANSWER_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        Ok(lasting.get_or_init(|| self.shared.wire.connect_lazy(&endpoint)).clone())
    }
}

impl Slot {
    /// Notes how an attempt has ended.
    fn keep(&self, made: Result<Channel>) -> Result<Seat> {
        let mut state = self.state.lock();
        state.generation += 1;
        match made {
            Ok(channel) => {
                state.channel = Some(channel.clone());
                state.made = Some(Instant::now());
                (state.watches, state.seats) = (0, Arc::default());
                state.keeps_key_order = false;
                state.failure = None;
                Ok(state.seat(channel))
            }
            Err(error) => {
                state.failure = Some(error.clone());
                Err(error)
            }
        }
    }

    /// Nobody gets the connection of this generation any more.
    fn retire(&self, generation: u64) {
        let mut state = self.state.lock();
        if state.generation == generation {
            state.channel = None;
            state.failure = None;
        }
    }

    /// A seat on the connection, or the generation that has none.
    fn current(&self) -> Result<Seat, u64> {
        let mut state = self.state.lock();
        state.channel.take_if(|channel| channel.has_ended());
        state.channel.clone().map(|channel| state.seat(channel)).ok_or(state.generation)
    }
}

impl SlotState {
    fn seat(&self, channel: Channel) -> Seat {
        Seat { channel, generation: self.generation, taken: Arc::clone(&self.seats) }
    }
}

impl Seat {
    /// Whether it is one too many. One clone is the slot's.
    fn is_excess(&self) -> bool {
        Arc::strong_count(&self.taken) > STREAMS + 1
    }
}

impl Connection {
    /// The same for a call, whose trace goes along.
    pub(crate) fn for_call(mut self, call: &Call) -> Self {
        if let Some(headers) = call.headers() {
            self.seat.channel = self.seat.channel.with_headers(Arc::clone(headers));
        }
        self
    }

    /// The channel, for generated clients.
    pub(crate) fn channel(&self) -> Channel {
        self.seat.channel.clone()
    }

    /// It has failed, or says nothing: nobody gets it any more.
    pub(crate) fn broken(&self) {
        self.node.slots[self.slot].retire(self.seat.generation);
    }

    /// Whether the process at its other end has said that it [keeps the order of a key's writes](vmemkv_proto::key_order).
    /// Not a matter of the address: another release may be started there.
    pub(crate) fn keeps_key_order(&self) -> bool {
        let state = self.node.slots[self.slot].state.lock();
        state.generation == self.seat.generation && state.keeps_key_order
    }

    /// What its last answer to a frame of writes has said of that.
    pub(crate) fn note_key_order(&self, is_kept: bool) {
        let mut state = self.node.slots[self.slot].state.lock();
        if state.generation == self.seat.generation {
            state.keeps_key_order = is_kept;
        }
    }

    /// A watch begins on it, and may stay for ever.
    pub(crate) fn is_watched(&self) {
        let mut state = self.node.slots[self.slot].state.lock();
        if state.generation == self.seat.generation {
            state.watches += 1;
            if state.watches >= WATCHES {
                state.channel = None;
            }
        }
    }

    /// It says nothing, and the node's others may not either: nobody gets one any more that is older than this
    /// call, and than [`MIN_AGE`].
    pub(crate) fn silent(&self) {
        for (index, slot) in self.node.slots.iter().enumerate() {
            let mut state = slot.state.lock();
            let is_own = index == self.slot && state.generation == self.seat.generation;
            let made = state.made.filter(|made| is_own || *made <= self.asked);
            if made.is_some_and(|made| made.elapsed() >= MIN_AGE) {
                state.channel = None;
            }
        }
    }
}

/// Refuses a setting.
fn invalid<E: std::error::Error>(setting: &str) -> impl FnOnce(E) -> Error {
    move |error| Error::refused(ErrorKind::InvalidArgument, format!("{setting}: {}", chain(&error)))
}

/// An error with all its causes; the transport's own text says little.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            text = format!("{text}: {next}");
        }
        cause = error.source();
    }
    text
}

#[cfg(test)]
#[path = "channel_pool_test.rs"]
mod channel_pool_test;
