//! `vmemkv dev` under load ends at each step of a split, router and server at once, whatever has caused the split.
//!
//! Invariants under test: after a restart the map is a partition of the key space, a split that was agreed on ends
//! well, and nothing that was acknowledged is lost. Built with `--features crashes`.

use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use vmemkv_failpoint::{EXIT_STATUS, VARIABLE};
use vmemkv_proto::v1;
use vmemkv_tests::Dev;
use vmemkv_tests::load::{Load, check_all, operations, partition, settled};

use crate::split_crashes::{IN_ROUTER, IN_SERVER};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(120);
const BY_SIZE: &str = "VMEMKV_ROUTER__SPLIT_BY_SIZE";
const NO_MERGES: (&str, &str) = ("VMEMKV_ROUTER__MERGE_BELOW_BYTES", "0");

/// Why a shard is split.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    Call,
    Command,
    Size,
}

async fn until(mut is_so: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_so()? {
        ensure!(began.elapsed() < PATIENCE, "not within {PATIENCE:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(())
}

/// Writes, and has a shard split, until the process has ended at its place.
async fn run_into_crash(mut dev: Dev, cause: Cause, load: &Load) -> Result<()> {
    let client = dev.client().await?;
    let shard_id = partition(&client).await?[0].shard_id;
    let writers = load.start_stubborn(&client);
    if cause != Cause::Size {
        until(|| Ok(load.keys().len() >= 100)).await.context("nothing can be written")?;
    }
    // Whoever asks may never be answered.
    let mut command = None;
    match cause {
        Cause::Call => {
            let request = v1::SplitShardRequest { shard_id, key: None };
            println!("{:?}", client.admin().await?.split_shard(request).await.map(drop));
        }
        Cause::Command => {
            let mut split = dev.command(&["shard", "split", &shard_id.to_string()]);
            command = Some(split.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        }
        Cause::Size => {}
    }
    until(|| Ok(dev.try_wait()?.is_some())).await.context("the place is not reached")?;
    let status = dev.wait()?;
    ensure!(status.code() == Some(EXIT_STATUS), "it has ended by itself: {status}");
    if let Some(mut command) = command {
        command.kill()?;
        command.wait()?;
    }
    load.killing.store(true, Ordering::SeqCst);
    for writer in writers {
        // It would try again until its deadline.
        writer.abort();
        match writer.await {
            Ok(ended) => ended?,
            Err(error) => ensure!(error.is_cancelled(), "{error}"),
        }
    }
    Ok(())
}

async fn crash_at(place: &str, cause: Cause) -> Result<()> {
    let folder = vmemkv_tests::folder()?;
    let (data, load) = (folder.path().join("data"), Load::default());
    let mut environment = vec![(VARIABLE, place), NO_MERGES];
    if cause == Cause::Size {
        environment
            .extend([(BY_SIZE, "true"), ("VMEMKV_SERVER__ENGINE__SHARD_MAX_BYTES", "50000")]);
    }
    run_into_crash(Dev::start_with(VMEMKV, &data, &[], &environment)?, cause, &load).await?;

    let dev = Dev::start_with(VMEMKV, &data, &[], &[(BY_SIZE, "false"), NO_MERGES])?;
    let client = dev.client().await?;
    settled(&client).await?;
    let splits = operations(&client, false).await?;
    // The first place is before anything is agreed on.
    ensure!(splits.is_empty() == (place == IN_ROUTER[0]), "{splits:?}");
    ensure!(splits.iter().all(|split| split.phase == "done"), "{splits:?}");
    ensure!(partition(&client).await?.len() == 1 + splits.len(), "{splits:?}");
    ensure!(!load.keys().is_empty(), "nothing was acknowledged");
    check_all(&client, &load).await.map(drop)
}

/// For each cause a split with a crash at each of the 13 steps.
async fn crash_at_each_step(causes: [Cause; 2]) -> Result<()> {
    for place in IN_ROUTER.into_iter().chain(IN_SERVER) {
        for cause in causes {
            crash_at(place, cause).await.with_context(|| format!("{cause:?}, at {place}"))?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_by_hand_survive_a_crash_at_each_step() -> Result<()> {
    crash_at_each_step([Cause::Call, Cause::Command]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_by_size_survive_a_crash_at_each_step() -> Result<()> {
    crash_at_each_step([Cause::Size; 2]).await
}
