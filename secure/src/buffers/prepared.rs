//! [`Prepared`]: a part of an answer that counts among the buffers before it is sure to be sent.
//!
//! Invariant: unless it is handed over, it is free again when this is dropped, at whichever wait its work ends.

use vmemkv_proto::ApiError;

use super::Holding;

/// See the module.
#[derive(Debug)]
#[must_use = "it is free again when this is dropped"]
pub struct Prepared {
    call: Holding,
    bytes: usize,
}

impl Holding {
    /// As [`hold_answer`](Self::hold_answer), for work that may be given up before its answer leaves.
    pub fn prepare_answer(&self, bytes: usize) -> Result<Prepared, ApiError> {
        self.hold_answer(bytes).map(|()| Prepared { call: self.clone(), bytes })
    }
}

impl Prepared {
    /// It is on its way to the transport, and free once that has [sent](Holding::until_sent) it.
    pub fn hand_over(mut self) {
        self.bytes = 0;
    }
}

impl Drop for Prepared {
    fn drop(&mut self) {
        self.call.forgo_answer(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering::Relaxed;

    use super::super::{Buffers, OWN_BYTES};
    use super::*;

    #[test]
    fn only_what_is_handed_over_stays_held() {
        let buffers = Arc::new(Buffers::new("setting", u64::MAX));
        let call = Holding::new(&buffers, Arc::default());
        let prepare = || call.prepare_answer(OWN_BYTES as usize + 100).unwrap();
        let held = || buffers.held_bytes.load(Relaxed);
        let given_up = prepare();
        assert_eq!(held(), 100);
        drop(given_up);
        assert_eq!(held(), 0);
        prepare().hand_over();
        assert_eq!(held(), 100);
    }
}
