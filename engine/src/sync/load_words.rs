//! [`load_words`]: a copy of atomic words that others may change meanwhile, for the reader of a sequence lock.
//!
//! Rust has no atomic copy (RFC 3301), and the compiler joins no atomic loads: word by word, a value of 1 KiB fills the processor's
//! queue of stores twice over.
//!
//! Invariant: fences order the copy as they would relaxed loads; a word that is stored to meanwhile may come out as anything.

use super::primitives::atomic::{AtomicU64, Ordering};

/// Copies as many words as both have, each as its bytes lie in memory.
#[inline]
pub(crate) fn load_words(words: &[AtomicU64], out: &mut [[u8; 8]]) {
    let done = load_wide(words, out);
    for (to, word) in out[done..].iter_mut().zip(&words[done..]) {
        *to = u64::from_le(word.load(Ordering::Relaxed)).to_le_bytes();
    }
}

/// Copies the first words, eight at a time; answers how many.
#[cfg(all(target_arch = "x86_64", not(shuttle)))]
#[inline]
fn load_wide(words: &[AtomicU64], out: &mut [[u8; 8]]) -> usize {
    let lines = words.as_chunks::<8>().0.iter().zip(out.as_chunks_mut::<8>().0);
    let done = 8 * lines.len();
    for (from, to) in lines {
        // SAFETY: it reads the 64 bytes of `from` and writes those of `to`, with instructions that every x86-64 has. The
        // compiler does not see the loads, so it assumes nothing of what they give, and moves them over no fence.
        unsafe {
            std::arch::asm!(
                "movups {a}, [{from}]",
                "movups {b}, [{from} + 16]",
                "movups {c}, [{from} + 32]",
                "movups {d}, [{from} + 48]",
                "movups [{to}], {a}",
                "movups [{to} + 16], {b}",
                "movups [{to} + 32], {c}",
                "movups [{to} + 48], {d}",
                from = in(reg) from.as_ptr(),
                to = in(reg) to.as_mut_ptr(),
                a = out(xmm_reg) _,
                b = out(xmm_reg) _,
                c = out(xmm_reg) _,
                d = out(xmm_reg) _,
                options(nostack, preserves_flags),
            );
        }
    }
    done
}

/// The explorer of schedules must see each load.
#[cfg(not(all(target_arch = "x86_64", not(shuttle))))]
fn load_wide(_: &[AtomicU64], _: &mut [[u8; 8]]) -> usize {
    0
}

#[cfg(all(test, not(shuttle)))]
mod tests {
    use super::*;

    #[test]
    fn it_copies_what_both_have_and_no_more() {
        let words: Vec<_> = (1..=40).map(|number| AtomicU64::new(number << 50 | number)).collect();
        for (count, room) in (0..40).flat_map(|count| (0..40).map(move |room| (count, room))) {
            let mut out = [[0; 8]; 41];
            load_words(&words[1..=count], &mut out[1..=room]);
            for (place, found) in out.into_iter().enumerate() {
                let is_copied = (1..=count.min(room)).contains(&place);
                let expected = if is_copied { words[place].load(Ordering::Relaxed) } else { 0 };
                assert_eq!(
                    u64::from_le_bytes(found),
                    u64::from_le(expected),
                    "{count} into {room}"
                );
            }
        }
    }
}
