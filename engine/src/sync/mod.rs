//! What writers and readers of one key agree on: a lock for writers, a word for readers.
//!
//! Invariant: this folder knows neither index nor logs.

mod append_shown;
mod bell;
pub(crate) mod epoch;
#[cfg(shuttle)]
pub(crate) mod explore;
#[cfg(shuttle)]
mod explored;
mod load_words;
mod prefetch;
pub(crate) mod primitives;
mod published;
mod stripes;

pub use append_shown::append_shown;
pub(crate) use bell::Bell;
pub(crate) use load_words::load_words;
pub(crate) use prefetch::{far_prefetch_pays, prefetch, prefetch_far};
pub(crate) use published::Published;
pub(crate) use stripes::{Held, Stripes, WordIndex};
