//! A small machine that is crowded with writes has its workers pinned, and no other thread, unless it is told not to.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use vmemkv_proto::v1::kv_client::KvClient;
use vmemkv_proto::v1::{GetRequest, PutRequest};
use vmemkv_tests::{Dev, folder, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);
const CROWD: usize = 512;
const CONNECTIONS: usize = 8;

/// The processors that a thread may use, as bits in hexadecimal, by its `status`.
fn allowed(status: &str) -> Option<&str> {
    status.lines().find_map(|line| line.strip_prefix("Cpus_allowed:"))
}

fn count(allowed: &str) -> usize {
    allowed.chars().filter_map(|digit| digit.to_digit(16)).map(u32::count_ones).sum::<u32>()
        as usize
}

#[derive(Clone, Copy, Debug)]
enum Call {
    Put,
    Get,
}

/// Has a crowd call for a second, which wakes every worker; then the processors of each thread that has not `all`.
async fn pins_after(call: Call, dev: &Dev, all: &str) -> Result<Vec<String>> {
    let connect = |_| KvClient::connect(format!("http://{}", dev.server));
    let clients = try_join_all((0..CONNECTIONS).map(connect)).await?;
    let until = Instant::now() + Duration::from_secs(1);
    let caller = async |number: usize| {
        let (mut client, key) =
            (clients[number % CONNECTIONS].clone(), Bytes::from(number.to_string()));
        while Instant::now() < until {
            let key = key.clone();
            match call {
                Call::Put => {
                    client.put(PutRequest { key, ..PutRequest::default() }).await.map(drop)
                }
                Call::Get => client.get(GetRequest { key, route: None }).await.map(drop),
            }?;
        }
        anyhow::Ok(())
    };
    try_join_all((0..CROWD).map(caller)).await?;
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
    for (call, expected) in [(Call::Put, in_crowd), (Call::Get, 0)] {
        let began = Instant::now();
        loop {
            let pins = pins_after(call, &dev, all).await?;
            let is_own = |pin: &String| pins.iter().filter(|other| *other == pin).count() == 1;
            if pins.len() == expected && pins.iter().all(|pin| count(pin) == 1 && is_own(pin)) {
                break;
            }
            ensure!(began.elapsed() < PATIENCE, "{call:?} leaves these pins: {pins:?}");
        }
    }
    dev.kill()?;

    let off = ("VMEMKV_SERVER__PIN_WORKERS", "false");
    let dev = Dev::start_with(VMEMKV, folder.path(), &[], &[workers, off])?;
    assert_eq!(pins_after(Call::Put, &dev, all).await?, [""; 0]);
    Ok(())
}
