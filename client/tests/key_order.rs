//! Several writes of one key in a batch: they travel together, and no fault changes their order (M23).

use std::collections::HashMap;

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tonic::Status;
use vmemkv_client::{ApiError, Client, ErrorKind, Operation, PutOptions};
use vmemkv_proto::convert::Write;

use crate::fake::{Fake, Fate, Fault};

async fn connect(fake: &Fake) -> Client {
    let builder = Client::builder().address(fake.router.as_str()).connections_per_node(1);
    builder.connect().await.unwrap()
}

fn for_now() -> Fate {
    Fate::Refused(ApiError::unavailable("frozen", 1))
}

fn for_good() -> Fate {
    Fate::Refused(ApiError::new(ErrorKind::ResourceExhausted, "full").with_not_applied())
}

/// How many frames twenty writes of one key take.
async fn frames_of(fake: &Fake, client: &Client, options: &PutOptions) -> usize {
    let calls = fake.calls("batch_put");
    let puts = (0..20).map(|n| Operation::put_with("k", format!("{n}"), options));
    assert!(client.batch_put(puts).await.into_iter().all(|result| result.unwrap().applied));
    assert_eq!(fake.state.lock().data[&b"k"[..]], "19");
    fake.calls("batch_put") - calls
}

#[tokio::test]
async fn writes_of_a_key_share_a_frame_once_the_server_has_promised_their_order() {
    let fake = Fake::start_named(1).await;
    let (client, plain) = (connect(&fake).await, PutOptions::new());
    fake.state.lock().keeps_key_order = false;
    assert_eq!(frames_of(&fake, &client, &plain).await, 20);
    fake.state.lock().keeps_key_order = true;
    assert_eq!(frames_of(&fake, &client, &plain).await, 2);
    assert_eq!(frames_of(&fake, &client, &plain).await, 1);
    assert_eq!(frames_of(&fake, &client, &plain.if_present()).await, 20);
}

#[tokio::test]
async fn a_promise_ends_with_its_connection() {
    let fake = Fake::start_named(1).await;
    let (client, plain) = (connect(&fake).await, PutOptions::new());
    frames_of(&fake, &client, &plain).await;
    // A connection that says nothing is replaced.
    fake.fault("batch_put", Fault::Hang);
    let hasty = client.with_deadline(std::time::Duration::from_secs(1));
    assert!(hasty.batch_put([Operation::delete("other")]).await[0].is_err());
    fake.state.lock().keeps_key_order = false;
    assert_eq!(frames_of(&fake, &client, &plain).await, 20);
}

#[tokio::test]
async fn a_refused_write_fails_its_key_and_an_invalid_one_itself() {
    let fake = Fake::start_named(1).await;
    let client = connect(&fake).await;
    let invalid = PutOptions::new().ttl(std::time::Duration::ZERO);
    // First on a connection that has promised nothing yet.
    for _ in 0..2 {
        fake.fault("batch_put", Fault::Each(vec![for_good()], None));
        let operations = [
            Operation::put("a", "1"),
            Operation::put_with("b", "1", &invalid),
            Operation::delete("a"),
            Operation::put("b", "2"),
            Operation::put("b", "3"),
        ];
        let results = client.batch_put(operations).await.into_iter();
        let kinds: Vec<_> = results.map(|result| result.err().map(|error| error.kind())).collect();
        let (full, wrong) = (Some(ErrorKind::ResourceExhausted), Some(ErrorKind::InvalidArgument));
        assert_eq!(kinds, [full, wrong, full, None, None]);
    }
}

#[tokio::test]
async fn a_write_in_doubt_stays_so_when_it_is_sent_again_beside_a_refused_one() {
    let fake = Fake::start_named(1).await;
    fake.fault("batch_put", Fault::Each(vec![for_now(), Fate::Unsure], None));
    fake.fault("batch_put", Fault::Each(vec![for_good(), for_good()], None));
    let puts = ["a", "b"].map(|key| Operation::put(key, "1"));
    let results = connect(&fake).await.batch_put(puts).await;
    assert_eq!(fake.state.lock().applied, ["b"]);
    let unknown: Vec<_> =
        results.into_iter().map(|result| result.unwrap_err().is_unknown()).collect();
    assert_eq!(unknown, [false, true]);
}

#[tokio::test]
async fn a_write_in_doubt_stays_so_when_its_frame_goes_on_without_names() {
    let fake = Fake::start_named(1).await;
    let forgotten = Fate::Refused(ApiError::new(ErrorKind::Aborted, "forgotten"));
    fake.fault("batch_put", Fault::Each(vec![for_now(), Fate::Unsure], None));
    fake.fault("batch_put", Fault::Each(vec![forgotten, for_good()], None));
    let puts = ["a", "b"].map(|key| Operation::put(key, "1"));
    let results = connect(&fake).await.batch_put(puts).await;
    assert_eq!(fake.state.lock().applied, ["b", "a"]);
    assert!(results[1].as_ref().unwrap_err().is_unknown());
}

#[tokio::test]
async fn a_write_in_doubt_that_cannot_be_sent_again_stops_its_key() {
    let fake = Fake::start_named(1).await;
    fake.fault("batch_put", Fault::ForgetThenLose);
    // The last one waits behind the condition.
    let puts =
        [Operation::put("a", "1"), Operation::put_if_absent("b", "1"), Operation::put("b", "2")];
    let results = connect(&fake).await.batch_put(puts).await;
    assert_eq!(fake.state.lock().applied, ["b", "a"]);
    assert_eq!([1, 2].map(|at| results[at].as_ref().unwrap_err().is_unknown()), [true, false]);
}

const KEYS: [&str; 4] = ["a", "b", "x", "y"];
const WRITES: usize = 24;

/// `is_mild`: one that a client with request ids gets over.
fn any_fault(random: &mut SmallRng, is_mild: bool) -> Fault {
    let fate = |_| match random.random_range(0..40) {
        0..4 => for_now(),
        4..7 => Fate::Unsure,
        7 if !is_mild => for_good(),
        8 if !is_mild => Fate::Refused(ApiError::new(ErrorKind::Aborted, "forgotten")),
        _ => Fate::Done,
    };
    let fates = (0..WRITES).map(fate).collect();
    Fault::Each(fates, random.random_bool(0.25).then(|| Status::unavailable("lost")))
}

/// A batch whose values are the numbers of its writes, under the faults of a seed.
async fn check_schedule(fake: &Fake, client: &Client, has_ids: bool, seed: u64) {
    let mut random = SmallRng::seed_from_u64(seed);
    let is_mild = random.random_bool(0.5);
    fake.state.lock().faults.clear();
    fake.state.lock().put_chunk = [1, 3, WRITES][random.random_range(0..3)];
    fake.state.lock().move_shard(b"x", random.random_range(1..=2));
    (0..4).for_each(|_| fake.fault("batch_put", any_fault(&mut random, is_mild)));
    let put = |number: usize| {
        let options = PutOptions::new();
        let options = if random.random_bool(0.1) { options.if_present() } else { options };
        Operation::put_with(KEYS[random.random_range(0..KEYS.len())], vec![number as u8], &options)
    };
    let results = client.batch_put((0..WRITES).map(put)).await;
    let (mut last, mut applied) = (HashMap::new(), [false; WRITES]);
    for write in std::mem::take(&mut fake.state.lock().writes) {
        let Write::Put(put) = write else { unreachable!() };
        let number = usize::from(put.value[0]);
        assert!(last.insert(put.key, number) < Some(number), "seed {seed}: {number} is late");
        applied[number] = true;
    }
    assert_eq!(results.len(), WRITES, "seed {seed}");
    for (result, applied) in results.into_iter().zip(applied) {
        match result {
            Ok(written) => assert_eq!(written.applied, applied, "seed {seed}"),
            Err(error) => {
                assert!(!(has_ids && is_mild), "seed {seed}: {error}");
                assert!(error.is_unknown() || !applied, "seed {seed}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn m23_no_schedule_of_faults_changes_the_order_or_makes_a_result_wrong() {
    let cluster = async |number: u64| {
        let has_ids = number & 1 == 0;
        let fake = if has_ids { Fake::start_named(2).await } else { Fake::start(2, false).await };
        fake.state.lock().keeps_key_order = number & 6 != 0;
        fake.cut(&["x"]);
        let client = connect(&fake).await;
        for round in 0..40 {
            check_schedule(&fake, &client, has_ids, number * 1000 + round).await;
        }
    };
    futures::future::join_all((0..16).map(cluster)).await;
}
