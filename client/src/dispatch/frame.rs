//! Batch frames: the keys of one frame split by owner, the answers put together in order.
//!
//! Invariants: results come in the order of the frame, one each; at most one answer per part is held
//! (what servers send ahead stays in the transport's windows); the writes of a key keep their [order], however often
//! they are sent.

mod given_up;
mod kind;
mod order;
mod part;
mod rules;
mod run;

pub(crate) use self::kind::{FrameKind, Gets, Puts, PutsExtra};
pub(crate) use self::part::{hints, nonsense};
pub(crate) use self::run::FrameRun;
