//! The futures of calls are small: callers copy them whole whenever they spawn, box or collect them.
//!
//! What makes them large is an `async fn` that takes a future by value, and so keeps it twice.

use vmemkv_client::Client;

use crate::fake::Fake;

const MOST_BYTES: usize = 8 << 10;

#[tokio::test]
async fn the_futures_of_single_calls_are_small() {
    let fake = Fake::start(1, true).await;
    let client = Client::builder().address(fake.router.as_str()).connect().await.unwrap();
    let sizes = [
        ("get", size_of_val(&client.get("k"))),
        ("put", size_of_val(&client.put("k", "v"))),
        ("delete", size_of_val(&client.delete("k"))),
        ("increment", size_of_val(&client.increment("k", 1))),
    ];
    println!("{sizes:?}");
    assert!(sizes.iter().all(|(_, bytes)| *bytes <= MOST_BYTES), "{sizes:?}");
}
