//! [`Tokens`]: the callers that a process knows, by the tokens that they show.
//!
//! Invariants: what is in force was whole when it was read; finding a token takes as long whichever it is, and
//! however much of it is right; who holds a token that is taken away, or that gets other rights, is told.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;
use tokio::sync::watch;

use crate::admitted::Revocation;
use crate::auth::AuthError;
use crate::pace::Pace;
use crate::reread::{self, Reread};
use crate::rights::{Grant, Rights, Role};
use crate::token_file::{self, Known, Sum};

/// Largest file, bytes: another one that is given by mistake is not read.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Known callers.
pub(crate) struct Tokens {
    path: PathBuf,
    in_force: ArcSwap<Vec<Arc<Holder>>>,
    read: Mutex<Read>,
}

/// What was found in the file.
struct Read {
    /// Last taken over, or refused.
    judged: Vec<u8>,
    /// Seen once since: the file may still be written.
    fresh: Option<Vec<u8>>,
    /// Why the last one was refused, until there is another.
    refused: Option<String>,
}

/// Somebody who is known, with the rights of one moment.
pub(crate) struct Holder {
    pub(crate) name: String,
    sum: Sum,
    grants: Vec<Grant>,
    pub(crate) rights: Rights,
    /// How much it may do; none: as much as it likes.
    pub(crate) pace: Option<Pace>,
    ended: watch::Sender<Option<Ended>>,
    /// Of its token: shared with those who have held that with other rights.
    pub(crate) revocation: Revocation,
}

/// Why somebody's rights are not in force any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ended {
    /// There are others.
    Changed,
    /// The token is not known any more.
    Revoked,
}

impl Tokens {
    /// Reads a file, and looks at it again as long as somebody holds this; call it within a runtime.
    pub(crate) fn open(path: &Path) -> Result<Arc<Self>, AuthError> {
        let text = read(path)?;
        let known = token_file::parse(path, &text).map_err(|reason| content(path, reason))?;
        let holders = known.into_iter().map(|known| Holder::new(known, None)).collect();
        let read = Read { judged: text, fresh: None, refused: None };
        let tokens = Arc::new(Self {
            path: path.to_owned(),
            in_force: ArcSwap::from_pointee(holders),
            read: Mutex::new(read),
        });
        reread::watch(&tokens);
        Ok(tokens)
    }

    /// Who has this token.
    pub(crate) fn find(&self, token: &[u8]) -> Option<Arc<Holder>> {
        let sum = sum_of(token);
        let in_force = self.in_force.load();
        let mut found = None;
        for holder in in_force.iter() {
            if bool::from(holder.sum.ct_eq(&sum)) {
                found = Some(holder);
            }
        }
        found.cloned()
    }

    fn replace(&self, known: Vec<Known>) {
        let old = self.in_force.load_full();
        let before = |sum: &Sum| old.iter().find(|holder| holder.sum == *sum);
        let new: Vec<_> = known
            .into_iter()
            .map(|known| match before(&known.sum) {
                Some(holder) if holder.is(&known) => {
                    if let Some((pace, per_s)) = holder.pace.as_ref().zip(known.operations_per_s) {
                        pace.set_per_s(per_s);
                    }
                    Arc::clone(holder)
                }
                before => Holder::new(known, before),
            })
            .collect();
        self.in_force.store(Arc::new(new));
        let new = self.in_force.load();
        for holder in old.iter() {
            match new.iter().find(|other| other.sum == holder.sum) {
                Some(same) if Arc::ptr_eq(same, holder) => {}
                Some(_) => holder.end(Ended::Changed),
                None => holder.end(Ended::Revoked),
            }
        }
    }
}

impl Reread for Tokens {
    type Error = AuthError;
    const WHAT: &'static str = "tokens";

    fn look(&self) -> Result<bool, AuthError> {
        let text = read(&self.path)?;
        let mut read = self.read.lock();
        if read.judged == text {
            read.fresh = None;
            return match &read.refused {
                Some(reason) => Err(content(&self.path, reason.clone())),
                None => Ok(false),
            };
        }
        // Half a file may be one, too, with fewer tokens: it counts once it has been the same twice.
        if read.fresh.as_ref() != Some(&text) {
            read.fresh = Some(text);
            return Ok(false);
        }
        read.fresh = None;
        let parsed = token_file::parse(&self.path, &text);
        read.judged = text;
        match parsed {
            Ok(known) => {
                read.refused = None;
                self.replace(known);
                Ok(true)
            }
            Err(reason) => {
                read.refused = Some(reason.clone());
                Err(content(&self.path, reason))
            }
        }
    }
}

impl Holder {
    /// `before`: who has held the same token until now.
    fn new(known: Known, before: Option<&Arc<Self>>) -> Arc<Self> {
        let Known { name, sum, grants, operations_per_s } = known;
        let pace = operations_per_s.map(|per_s| Pace::new(format!("token {name:?}"), per_s));
        let rights = Rights::of(&grants);
        let revocation = before.map(|before| Arc::clone(&before.revocation)).unwrap_or_default();
        let ended = watch::Sender::new(None);
        Arc::new(Self { name, sum, grants, rights, pace, ended, revocation })
    }

    /// Whether nothing has changed, but for how high its rate is: that ends no stream.
    fn is(&self, known: &Known) -> bool {
        self.name == known.name
            && self.grants == known.grants
            && self.pace.is_some() == known.operations_per_s.is_some()
    }

    /// Whether it is one of the cluster's own processes.
    pub(crate) fn is_cluster(&self) -> bool {
        self.rights.may_key(Role::Cluster, b"")
    }

    fn end(&self, why: Ended) {
        self.ended.send_replace(Some(why));
        if why == Ended::Revoked {
            self.revocation.cancel();
        }
    }

    /// Why its rights are not in force any more; none: they are.
    pub(crate) fn has_ended(&self) -> Option<Ended> {
        *self.ended.borrow()
    }

    /// Waits until its rights are not in force any more.
    pub(crate) async fn ends(self: Arc<Self>) -> Ended {
        let mut ended = self.ended.subscribe();
        // The sender lives as long as `self`.
        let why = ended.wait_for(Option::is_some).await.ok().and_then(|why| *why);
        why.unwrap_or(Ended::Revoked)
    }
}

/// What a file of tokens has of a token.
pub(crate) fn sum_of(token: &[u8]) -> Sum {
    let mut sum = Sum::default();
    sum.copy_from_slice(digest(&SHA256, token).as_ref());
    sum
}

fn read(path: &Path) -> Result<Vec<u8>, AuthError> {
    let read = || {
        let bytes = std::fs::metadata(path)?.len();
        if bytes > MAX_FILE_BYTES {
            return Err(std::io::Error::other(format!("{bytes} bytes are no file of tokens")));
        }
        std::fs::read(path)
    };
    read().map_err(|source| AuthError::Read { path: path.to_owned(), source })
}

fn content(path: &Path, reason: String) -> AuthError {
    AuthError::Content { path: path.to_owned(), reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(token: &str, role: &str) -> String {
        let sum = hex::encode(sum_of(token.as_bytes()));
        format!(
            "[[tokens]]\nname = \"{token}\"\nsha256 = \"{sum}\"\ngrants = [{{ role = \"{role}\" }}]\n"
        )
    }

    /// Looks as often as a change needs.
    fn taken(tokens: &Tokens) -> Result<bool, AuthError> {
        assert!(!tokens.look().unwrap_or(true), "seen once, it may be half a file");
        tokens.look()
    }

    #[tokio::test]
    async fn a_changed_file_is_taken_over_and_a_broken_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tokens.toml");
        std::fs::write(&path, entry("a", "read") + &entry("b", "read") + &entry("c", "read"))
            .unwrap();
        let tokens = Tokens::open(&path).unwrap();
        let [a, b, c] = ["a", "b", "c"].map(|token| tokens.find(token.as_bytes()).unwrap());
        assert!(tokens.find(b"").is_none() && tokens.find(b"aa").is_none());

        std::fs::write(&path, "tokens = [").unwrap();
        assert!(taken(&tokens).is_err());
        assert!(tokens.look().is_err(), "it stays wrong");
        assert!(tokens.find(b"a").is_some() && a.has_ended().is_none());

        std::fs::write(&path, entry("a", "read") + &entry("b", "write")).unwrap();
        assert!(taken(&tokens).unwrap());
        assert!(!tokens.look().unwrap());
        assert!(Arc::ptr_eq(&tokens.find(b"a").unwrap(), &a) && a.has_ended().is_none());
        assert!(tokens.find(b"b").unwrap().rights.may_key(Role::Write, b"k"));
        assert_eq!(b.has_ended(), Some(Ended::Changed));
        assert!(tokens.find(b"c").is_none());
        assert_eq!(c.ends().await, Ended::Revoked);
    }
}
