//! A small machine that is crowded with writes has its workers pinned, and no other thread, unless it is told not to.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use vmemkv_proto::v1::PutRequest;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_tests::{Dev, folder, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);
const CROWD: usize = 512;

/// The processors that a thread may use, as bits in hexadecimal, by its `status`.
fn allowed(status: &str) -> Option<&str> {
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:"))
}

fn count(allowed: &str) -> usize {
    allowed.chars().filter_map(|digit| digit.to_digit(16)).map(u32::count_ones).sum::<u32>()
        as usize
}

/// Has so many write for a second; then the processors of each thread that has not `all`.
async fn pins_after_writes(dev: &Dev, writers: usize, all: &str) -> Result<Vec<String>> {
    let client = KvClient::connect(format!("http://{}", dev.server)).await?;
    let until = Instant::now() + Duration::from_secs(1);
    let write = async |writer: usize| {
        let (mut client, key) = (client.clone(), writer.to_string());
        let request = PutRequest { key: key.into(), ..PutRequest::default() };
        while Instant::now() < until {
            client.put(request.clone()).await?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..writers).map(|writer| write(writer + 1))).await?;
    let mut pins = Vec::new();
    for thread in fs::read_dir(format!("/proc/{}/task", dev.pid()))? {
        // It may have ended.
        let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
        pins.extend(allowed(&status).filter(|own| *own != all).map(str::to_owned));
    }
    Ok(pins)
}

#[tokio::test]
async fn workers_have_a_processor_each_while_writes_crowd_unless_that_is_switched_off() -> Result<()>
{
    let _turn = turn();
    let status = fs::read_to_string("/proc/self/status")?;
    let all = allowed(&status).context("no processors")?;
    let workers = count(all).to_string();
    let workers = ("TOKIO_WORKER_THREADS", workers.as_str());
    let folder = folder()?;

    let dev = Dev::start_with(VMEMKV, folder.path(), &[], &[workers])?;
    let in_crowd = if (2..=4).contains(&count(all)) { count(all) } else { 0 };
    // Three writers are no crowd, and wake every worker sooner or later.
    for (writers, expected) in [(CROWD, in_crowd), (3, 0)] {
        let began = Instant::now();
        loop {
            let pins = pins_after_writes(&dev, writers, all).await?;
            let is_own = |pin: &String| pins.iter().filter(|other| *other == pin).count() == 1;
            if pins.len() == expected && pins.iter().all(|pin| count(pin) == 1 && is_own(pin)) {
                break;
            }
            ensure!(began.elapsed() < PATIENCE, "{writers} writers, and these pins: {pins:?}");
        }
    }
    dev.kill()?;

    let off = ("VMEMKV_SERVER__PIN_WORKERS", "false");
    let dev = Dev::start_with(VMEMKV, folder.path(), &[], &[workers, off])?;
    assert_eq!(pins_after_writes(&dev, CROWD, all).await?, [""; 0]);
    Ok(())
}
