//! Callers that have gone, and callers that want to hear something.

use super::*;

/// A writer that was ended while its servers were away: nothing of it comes up when they are back.
#[tokio::test]
async fn writes_are_not_sent_again_for_a_caller_that_has_gone() {
    let mut set = set().await;
    for _ in 0..10_000 {
        let later = ApiError::unavailable("the server starts", 1);
        set.fake.fault("batch_put", Fault::Refuse(later.to_status()));
    }
    let frame = v1::BatchPutRequest {
        operations: vec![Operation::put("k", "x").into_wire()],
        ..Default::default()
    };
    let answers = set.kv.batch_put(iter([frame])).await.unwrap();
    fake::until(|| set.fake.calls("batch_put") > 2).await;
    drop(answers);
    let mut calls = 0;
    for _ in 0..10 {
        let now = set.fake.calls("batch_put");
        if std::mem::replace(&mut calls, now) == now {
            return;
        }
        // Longer than there ever is between two attempts.
        tokio::time::sleep(Duration::from_millis(1500)).await;
    }
    panic!("it is tried again and again");
}

/// Whoever hears nothing for long takes the router for hanging and asks for all of it again.
#[tokio::test]
async fn results_do_not_wait_for_all_of_their_frame() {
    let mut set = set().await;
    set.fake.fault("batch_get", Fault::Trickle(Duration::from_millis(300)));
    // Of one shard: its server answers five at a time.
    let keys = (100..130).map(|n| key(n).into()).collect();
    let frame = v1::BatchGetRequest { keys, ..Default::default() };
    let answers = set.kv.batch_get(iter([frame])).await.unwrap().into_inner();
    let answers: Vec<_> = answers.map(Result::unwrap).collect().await;
    assert!(answers.len() > 1, "all of them came at once");
    let (last, others) = answers.split_last().unwrap();
    assert!(last.done && others.iter().all(|answer| !answer.done));
    let mut results = answers.iter().flat_map(|answer| &answer.results);
    assert!(
        results.all(|result| matches!(result.result, Some(batch_get_result::Result::Value(_))))
    );
    assert_eq!(answers.iter().map(|answer| answer.results.len()).sum::<usize>(), 30);
}

#[tokio::test]
async fn an_idle_stream_ends_with_its_deadline() {
    fn idle<T>() -> Request<futures::stream::Pending<T>> {
        let mut request = Request::new(pending());
        request.set_timeout(Duration::from_secs(2));
        request
    }
    let set = set().await;
    let kv = || set.kv.clone();
    let ends = futures::future::join3(
        async { kv().batch_get(idle()).await?.into_inner().message().await.map(drop) },
        async { kv().batch_put(idle()).await?.into_inner().message().await.map(drop) },
        async { kv().batch_scan(idle()).await?.into_inner().message().await.map(drop) },
    );
    let ends = tokio::time::timeout(Duration::from_secs(60), ends).await.unwrap();
    let codes = <[_; 3]>::from(ends).map(|end| end.unwrap_err().code());
    assert_eq!(codes, [Code::DeadlineExceeded; 3]);
}
