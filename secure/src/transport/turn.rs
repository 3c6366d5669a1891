//! A turn: the time until the tasks that are ready on this thread have run. What they cause is then done for all at once.

use std::pin::pin;
use std::task::{Context, Waker};

/// Has the runtime wake `waker` when this turn is over; at once outside a runtime. One that ends drops it instead.
pub fn when_over(waker: Waker) {
    // Its first poll puts the waker off, and it is not needed after that.
    if pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&waker)).is_ready() {
        waker.wake();
    }
}
