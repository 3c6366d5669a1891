//! [`Admitted`]: the tokens that have been let in on one connection.
//!
//! Why: a stream ends with its token only when it is next written to, which a caller who does not read puts off for ever.
//! It would keep its place, its buffers and the place of its connection.
//!
//! Invariants: a token counts once, whatever its rights become; no more are kept than the file of tokens had.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Cancelled when a token is taken out of the file. Tokens are told apart by its address.
pub(crate) type Revocation = Arc<CancellationToken>;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Admitted(watch::Sender<Vec<Revocation>>);

impl Admitted {
    /// A call with this token has been let in.
    pub(crate) fn note(&self, token: &Revocation) {
        if self.0.borrow().iter().any(|other| Arc::ptr_eq(other, token)) {
            return;
        }
        self.0.send_modify(|tokens| {
            tokens.retain(|other| !other.is_cancelled());
            tokens.push(Arc::clone(token));
        });
    }

    /// Waits until there have been tokens, and all of them have been revoked for so long.
    #[cfg(feature = "serve")]
    pub(crate) async fn revoked_for(&self, time: std::time::Duration) {
        let mut changes = self.0.subscribe();
        loop {
            let tokens = changes.borrow_and_update().clone();
            let revoked = async {
                for token in &tokens {
                    // One of its own: waiting on it takes no lock that other connections share.
                    token.child_token().cancelled().await;
                }
                tokio::time::sleep(time).await;
            };
            tokio::select! {
                biased;
                // Never an error: the sender lives as long as `self`.
                _ = changes.changed() => {}
                () = revoked, if !tokens.is_empty() => return,
            }
        }
    }
}
