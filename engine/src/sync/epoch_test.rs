//! Guards and graces, on epochs of their own: other tests' readers do not hold them up.

use std::hint::spin_loop;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use super::*;

fn epochs(fencing: Fencing) -> &'static Epochs {
    Box::leak(Box::new(Epochs::new(fencing)))
}

#[test]
fn a_grace_waits_for_earlier_guards_and_not_for_later_ones() {
    let epochs = epochs(Fencing::best());
    let (one, other) = (epochs.claim(), epochs.claim());
    assert!(epochs.is_over(epochs.begin()));
    let earlier = one.pin();
    let first = epochs.begin();
    let later = other.pin();
    let second = epochs.begin();
    assert!(!epochs.is_over(first));
    drop(earlier);
    assert!(epochs.is_over(first) && !epochs.is_over(second));
    drop(later);
    assert!(epochs.is_over(second));
}

#[test]
fn guards_of_one_thread_may_go_in_any_order() {
    let epochs = epochs(Fencing::best());
    let claim = epochs.claim();
    let outer = claim.pin();
    let first = epochs.begin();
    drop(claim.pin());
    assert!(!epochs.is_over(first), "an inner guard neither renews nor ends the outer one");
    let inner = claim.pin();
    let second = epochs.begin();
    drop(outer);
    assert!(!epochs.is_over(second));
    drop(inner);
    assert!(epochs.is_over(first) && epochs.is_over(second));
}

#[test]
fn a_reader_goes_to_the_next_thread_once_it_has_no_guard() {
    let epochs = epochs(Fencing::best());
    let outliving = epochs.claim().pin();
    let grace = epochs.begin();
    for _ in 0..10 {
        let is_shared = std::ptr::eq(epochs.claim().pin().reader, outliving.reader);
        assert!(!is_shared && !epochs.is_over(grace));
    }
    drop(outliving);
    let _both = (epochs.claim(), epochs.claim());
    assert_eq!(epochs.registry.lock().readers.len(), 2);
}

#[test]
fn a_thread_may_read_while_it_ends() {
    struct ReadsLast(Sender<bool>);
    impl Drop for ReadsLast {
        fn drop(&mut self) {
            let guard = pin();
            let is_late = OWN.try_with(|_| ()).is_err();
            self.0.send(is_late && guard.reader.since.load(Ordering::Relaxed) != IDLE).unwrap();
        }
    }
    thread_local! {
        static LAST: std::cell::OnceCell<ReadsLast> = const { std::cell::OnceCell::new() };
    }
    let (sender, was_kept) = channel();
    thread::spawn(move || {
        // What was made first is dropped last.
        LAST.with(|last| drop(last.set(ReadsLast(sender))));
        drop(pin());
    });
    assert!(was_kept.recv().unwrap());
}

/// The race that the fences are for: the reader's note is still on its way to memory when the grace looks for it.
#[test]
fn no_grace_ends_under_a_reader_that_has_seen_the_old_value() {
    for fencing in [Fencing::best(), Fencing::Readers] {
        let epochs = epochs(fencing);
        let [current, dropped] = [1, 0].map(|number| CachePadded::new(AtomicU64::new(number)));
        // Stores that miss the cache, for the note to queue up behind.
        let far: Vec<AtomicU64> = (0..1 << 23).map(AtomicU64::new).collect();
        let is_done = AtomicBool::new(false);
        let until = Instant::now() + Duration::from_secs(1);
        thread::scope(|scope| {
            scope.spawn(|| {
                while Instant::now() < until {
                    let old = current.fetch_add(1, Ordering::Release);
                    let grace = epochs.begin();
                    while !epochs.is_over(grace) {
                        spin_loop();
                    }
                    dropped.store(old, Ordering::Release);
                }
                is_done.store(true, Ordering::Relaxed);
            });
            let (claim, mut at) = (epochs.claim(), 0_usize);
            while !is_done.load(Ordering::Relaxed) {
                for _ in 0..8 {
                    at = (at + 1_234_567) % far.len();
                    far[at].store(0, Ordering::Relaxed);
                }
                let _guard = claim.pin();
                let seen = current.load(Ordering::Acquire);
                for _ in 0..16 {
                    assert!(dropped.load(Ordering::Acquire) < seen, "{fencing:?}: {seen} is gone");
                    spin_loop();
                }
            }
        });
    }
}
