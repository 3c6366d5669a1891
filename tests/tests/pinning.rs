//! On a small machine a server pins its workers and no other thread, unless it is told not to.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use vmemkv_tests::{Dev, folder, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);

/// The processors that a thread may use, as bits in hexadecimal, by its `status`.
fn allowed(status: &str) -> Option<&str> {
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:"))
}

fn count(allowed: &str) -> usize {
    allowed.chars().filter_map(|digit| digit.to_digit(16)).map(u32::count_ones).sum::<u32>()
        as usize
}

/// Gives all workers something to do; the processors of each thread that has not `all` then.
async fn pins_after_writes(dev: &Dev, all: &str) -> Result<Vec<String>> {
    try_join_all((0..16).map(|key| async move {
        dev.client().await?.put(key.to_string(), "value").await?;
        anyhow::Ok(())
    }))
    .await?;
    let mut pins = Vec::new();
    for thread in fs::read_dir(format!("/proc/{}/task", dev.pid()))? {
        // It may have ended.
        let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
        pins.extend(allowed(&status).filter(|own| *own != all).map(str::to_owned));
    }
    Ok(pins)
}

#[tokio::test]
async fn each_worker_has_a_processor_of_its_own_unless_that_is_switched_off() -> Result<()> {
    let _turn = turn();
    let status = fs::read_to_string("/proc/self/status")?;
    let all = allowed(&status).context("no processors")?;
    let workers = count(all).to_string();
    let workers = ("TOKIO_WORKER_THREADS", workers.as_str());
    let folder = folder()?;

    let dev = Dev::start_with(VMEMKV, folder.path(), &[], &[workers])?;
    let expected = if (2..=4).contains(&count(all)) { count(all) } else { 0 };
    let began = Instant::now();
    loop {
        let pins = pins_after_writes(&dev, all).await?;
        let is_own = |pin: &String| pins.iter().filter(|other| *other == pin).count() == 1;
        if pins.len() == expected && pins.iter().all(|pin| count(pin) == 1 && is_own(pin)) {
            break;
        }
        ensure!(began.elapsed() < PATIENCE, "{expected} workers, and these pins: {pins:?}");
    }
    dev.kill()?;

    let off = ("VMEMKV_SERVER__PIN_WORKERS", "false");
    let dev = Dev::start_with(VMEMKV, folder.path(), &[], &[workers, off])?;
    assert_eq!(pins_after_writes(&dev, all).await?, [""; 0]);
    Ok(())
}
