//! [`append_shown`]: a copy of a value that the processor's caches are unlikely to hold.
//!
//! A long `memcpy` is one instruction on x86-64, which keeps few requests to memory under way. This asks for a line with each that it copies.
//!
//! Invariant: it does what `extend_from_slice` does.

use super::prefetch::{LINE, prefetch_far};

/// Shorter values gain nothing.
const LONG_BYTES: usize = 8 << 10;
/// So far before the copy memory is asked for.
const AHEAD_BYTES: usize = 4 << 10;
/// What one entry of the TLB covers, at least.
const PAGE_BYTES: usize = 4 << 10;
/// So many pages are looked up side by side.
const FIRST_PAGES: usize = 8;

/// Appends to `out` a value that [`Engine::get_each`](crate::Engine::get_each) or its like shows. On x86-64 a long one is copied
/// behind prefetches, which pays if it was not read a moment ago.
#[inline]
pub fn append_shown(out: &mut Vec<u8>, value: &[u8]) {
    if value.len() < LONG_BYTES { out.extend_from_slice(value) } else { append_long(out, value) }
}

fn append_long(out: &mut Vec<u8>, value: &[u8]) {
    out.reserve(value.len());
    let ask_for = |byte: &u8| prefetch_far(byte, 1);
    let (start, ahead) = value.split_at(AHEAD_BYTES);
    ahead.iter().step_by(PAGE_BYTES).take(FIRST_PAGES).chain(ahead.last()).for_each(ask_for);
    prefetch_far(start.as_ptr(), start.len());
    let (lines_ahead, _) = ahead.as_chunks::<LINE>();
    for (line, soon) in value.as_chunks::<LINE>().0.iter().zip(lines_ahead) {
        ask_for(&soon[0]);
        out.extend_from_slice(line);
    }
    out.extend_from_slice(&value[lines_ahead.len() * LINE..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_of_any_length_is_appended_whole() {
        let bytes: Vec<u8> = (0..2 * LONG_BYTES).map(|place| (place % 251) as u8).collect();
        for len in (0..3).chain(LONG_BYTES - 2..LONG_BYTES + 2 * LINE) {
            let mut out = bytes[..7].to_vec();
            append_shown(&mut out, &bytes[7..7 + len]);
            assert!(out == bytes[..7 + len], "{len}");
        }
    }
}
