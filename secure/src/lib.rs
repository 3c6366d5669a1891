//! How vmemkv's processes and clients speak on a connection ([`transport`]), in clear text or by TLS, and who may do what.
//!
//! Owns certificates, keys and tokens. Invariants: where TLS is set, nothing is answered, and nothing sent, in clear
//! text; where tokens are set, nobody gets what its token is not good for; files that change are read again, so that
//! a renewed certificate or token needs no restart, and what cannot be read leaves the one before in force; who has
//! not shown its certificate in time, or asks for nothing, is cut off.

#[cfg(feature = "tokens")]
mod access;
#[cfg(feature = "tokens")]
mod admitted;
#[cfg(feature = "tokens")]
mod auth;
#[cfg(feature = "authority")]
pub mod authority;
mod buffers;
mod call_places;
mod channel;
mod connection;
mod connector;
#[cfg(feature = "http")]
mod expiry;
mod files;
mod guard;
#[cfg(feature = "authority")]
mod host;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "tokens")]
mod judge;
#[cfg(feature = "tokens")]
mod judged_kv;
mod link;
#[cfg(feature = "tokens")]
mod pace;
#[cfg(feature = "tokens")]
mod pages;
mod places;
mod prompt;
mod quiet;
mod reread;
#[cfg(feature = "tokens")]
mod revocable;
#[cfg(feature = "tokens")]
mod rights;
mod seldom;
mod settings;
mod tls;
mod token;
#[cfg(feature = "tokens")]
mod token_file;
#[cfg(feature = "tokens")]
mod tokens;
pub mod transport;
pub mod unwind;
mod wire;

#[cfg(feature = "tokens")]
pub use access::Access;
#[cfg(feature = "tokens")]
pub use auth::{AuthError, AuthSettings, new_token, sha256_of};
pub use buffers::{Buffers, Held, Holding, Prepared};
pub use call_places::{CallPlace, CallPlaces};
pub use channel::Channel;
pub use connection::Connection;
pub use files::{TlsError, TlsFiles};
pub use guard::{Caller, Guard, Guarded, Load};
#[cfg(feature = "authority")]
pub use host::Host;
#[cfg(feature = "http")]
pub use http::serve_http;
#[cfg(feature = "tokens")]
pub use judge::{Judge, Judged};
#[cfg(feature = "tokens")]
pub use judged_kv::JudgedKv;
pub use link::{LinkSettings, NotSent};
#[cfg(feature = "tokens")]
pub use pace::{Pace, Turn};
#[cfg(feature = "tokens")]
pub use rights::{Grant, Rights, Role};
pub use settings::TlsSettings;
pub use token::{Token, TokenError};
pub use wire::{Door, Wire};

#[cfg(test)]
mod judge_test;
#[cfg(test)]
mod wire_test;
