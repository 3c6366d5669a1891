//! HTTP/2 with few tasks and few system calls, for the ports of servers and routers and for the connections of clients.
//!
//! Invariant: a connection and its `calls` share one task; at a port, the answers of one `turn` share one write (`outbox`).

mod calls;
pub mod encoded;
#[cfg(feature = "serve")]
mod incoming;
#[cfg(feature = "serve")]
mod outbox;
#[cfg(feature = "serve")]
mod serve;
#[cfg(feature = "serve")]
pub mod turn;

pub(crate) use self::calls::Calls;
#[cfg(feature = "serve")]
pub use self::incoming::{Accepted, connections};
#[cfg(feature = "serve")]
pub use self::serve::{PortSettings, serve};
