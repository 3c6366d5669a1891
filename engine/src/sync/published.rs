//! [`Published`]: a value that is replaced as a whole, and that readers look at without a write to memory.
//!
//! There are two ways to it. Whoever keeps what it loads gets a share. Readers that hold a [`Guard`]
//! anyhow, since the value log needs it, follow a plain pointer: a share, even a borrowed one, costs several
//! locked instructions, which is a good part of a look-up.
//!
//! Invariants:
//! - the plain pointer changes first. So for a moment readers may see the new value while others still load the
//!   old one, and never the other way round: a reader that begins after somebody has used the new value sees it;
//! - a value that was replaced stays until the guards of its time are gone. It is dropped by whoever replaces
//!   values or [releases](Published::release) them, never by a reader, for that may take long.

use std::sync::Arc;

use arc_swap::Guard as Share;

use super::epoch::{Grace, Guard};
use super::primitives::atomic::{AtomicPtr, Ordering};
use super::primitives::{ArcSwap, Mutex};

/// How often a release gives way to readers that have a guard: most are done in a moment.
const ROUNDS: usize = 8;

/// See the [module](self).
pub(crate) struct Published<T> {
    /// Points to what is in `shared`, or is about to be. Release and acquire: the value is complete.
    plain: AtomicPtr<T>,
    shared: ArcSwap<T>,
    /// What readers may still look at. Held while a value is replaced.
    replaced: Mutex<Vec<Replaced<T>>>,
}

/// A value that was replaced.
struct Replaced<T> {
    /// Held for readers.
    _value: Arc<T>,
    grace: Grace,
}

impl<T> Published<T> {
    /// Publishes a first value.
    pub(crate) fn new(value: Arc<T>) -> Self {
        let plain = AtomicPtr::new(Arc::as_ptr(&value).cast_mut());
        Self { plain, shared: ArcSwap::new(value), replaced: Mutex::default() }
    }

    /// The value, to look at under a guard.
    #[inline]
    pub(crate) fn view<'a>(&'a self, _: &'a Guard) -> &'a T {
        let value = self.plain.load(Ordering::Acquire);
        // SAFETY: it was taken from a share that `shared` or `replaced` has. The latter lets go of it only when all
        // guards that were there after the pointer had changed are gone, and this one was there before, or it
        // would have found the next value.
        unsafe { &*value }
    }

    /// A share of the value.
    #[inline]
    pub(crate) fn load(&self) -> Share<Arc<T>> {
        self.shared.load()
    }

    /// The same, to keep.
    pub(crate) fn load_full(&self) -> Arc<T> {
        self.shared.load_full()
    }

    /// Replaces the value.
    pub(crate) fn store(&self, value: Arc<T>) {
        self.replace(None, value);
    }

    /// Replaces the value if it is still `current`; whether it was.
    pub(crate) fn store_over(&self, current: &Arc<T>, value: Arc<T>) -> bool {
        self.replace(Some(current), value)
    }

    fn replace(&self, current: Option<&Arc<T>>, value: Arc<T>) -> bool {
        let mut replaced = self.replaced.lock();
        let old = self.shared.load_full();
        if current.is_some_and(|current| !Arc::ptr_eq(current, &old)) {
            return false;
        }
        self.plain.store(Arc::as_ptr(&value).cast_mut(), Ordering::Release);
        self.shared.store(value);
        let past = take_past(&mut replaced);
        // Not looked at yet: writers may be waiting for the caller.
        replaced.push(Replaced { _value: old, grace: Grace::begin() });
        drop(replaced);
        drop(past);
        true
    }

    /// Drops what was replaced, if no reader rests with a guard of that time; whether nothing is left.
    pub(crate) fn release(&self) -> bool {
        for _ in 0..ROUNDS {
            if self.release_past() {
                return true;
            }
            super::primitives::thread::yield_now();
        }
        false
    }

    /// Drops what is out of reach by now; whether nothing is left.
    pub(crate) fn release_past(&self) -> bool {
        let mut replaced = self.replaced.lock();
        let past = take_past(&mut replaced);
        let is_done = replaced.is_empty();
        drop(replaced);
        drop(past);
        is_done
    }
}

/// Takes out what no reader can have.
fn take_past<T>(replaced: &mut Vec<Replaced<T>>) -> Vec<Replaced<T>> {
    replaced.extract_if(.., |value| value.grace.is_over()).collect()
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;
    use crate::sync::epoch;
    use std::sync::atomic::{AtomicBool, AtomicUsize};

    /// Counts how many there are.
    struct Counted(Arc<AtomicUsize>, u64);

    impl Counted {
        fn new(count: &Arc<AtomicUsize>, number: u64) -> Arc<Self> {
            count.fetch_add(1, Ordering::SeqCst);
            Arc::new(Self(Arc::clone(count), number))
        }
    }

    impl Drop for Counted {
        fn drop(&mut self) {
            self.1 = u64::MAX;
            self.0.fetch_sub(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_value_stays_as_long_as_a_reader_may_look_at_it() {
        let count = Arc::default();
        let published = Published::new(Counted::new(&count, 1));
        let guard = epoch::pin();
        let seen = published.view(&guard);
        published.store(Counted::new(&count, 2));
        published.release();
        assert_eq!((seen.1, published.view(&guard).1, published.load().1), (1, 2, 2));
        assert_eq!(count.load(Ordering::SeqCst), 2);
        drop(guard);
        // Tests beside this one have guards, too.
        while count.load(Ordering::SeqCst) > 1 {
            published.release();
        }
        let first = published.load_full();
        assert!(published.store_over(&first, Counted::new(&count, 3)));
        assert!(!published.store_over(&first, Counted::new(&count, 4)));
        assert_eq!(published.load().1, 3);
        drop((first, published));
        assert_eq!(count.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn readers_see_values_in_order_and_whole() {
        let count = Arc::default();
        let published = Published::new(Counted::new(&count, 0));
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    let mut last = 0;
                    while !is_over.load(Ordering::Relaxed) {
                        // Whoever has a share has at most what a later view shows.
                        let shared = published.load().1;
                        let guard = epoch::pin();
                        let seen = published.view(&guard).1;
                        assert!(last <= shared && shared <= seen && seen < u64::MAX);
                        last = shared;
                    }
                });
            }
            for number in 1..5000 {
                published.store(Counted::new(&count, number));
            }
            is_over.store(true, Ordering::Relaxed);
        });
        drop(published);
        assert_eq!(count.load(Ordering::SeqCst), 0);
    }
}
