//! The routers are lost with their disks, and the cluster is made again from what its servers have.
//!
//! Invariants under test: nothing acknowledged is lost, and splits, moves and restarts go on as before.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use vmemkv_tests::load::{check_all, joined, partition};
use vmemkv_tests::{Pair, load::Load, turn};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(180);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_routers_go_on_with_what_the_servers_have() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut pair = Pair::start(VMEMKV, folder.path(), &[], [&[], &[]])?;
    for key in ["8", "c"] {
        let shards = pair.command(&["shard", "list"])?;
        let last = shards["shards"].as_array().and_then(|shards| shards.last()).context("none")?;
        pair.command(&["shard", "split", &last["shard_id"].to_string(), "--key", key])?;
    }
    let client = pair.client().await?;
    let moved = partition(&client).await?[1].shard_id.to_string();
    pair.command(&["shard", "move", &moved, &pair.nodes[1].to_string()])?;
    let load = Load::default();
    let writers = load.start_stubborn(&client);
    tokio::time::sleep(Duration::from_millis(500)).await;

    let nodes = pair.command(&["node", "list"])?;
    let nodes = nodes["nodes"].as_array().context("no nodes")?;
    let servers: Vec<_> = nodes.iter().filter_map(|node| node["address"].as_str()).collect();
    let (servers, file) = (servers.join(","), folder.path().join("cluster.json"));
    let file = file.to_str().context("a path")?;
    let nowhere = ["router", "recover", "--servers", &servers, "--out", "no/such/cluster.json"];
    let refused = pair.command(&nowhere).unwrap_err().to_string();
    ensure!(refused.contains("nothing has changed"), "{refused}");
    pair.command(&["count"])?;
    pair.router.end()?;
    // It comes back without its disk, as another cluster, which has no say over the servers' leases.
    pair.replace_router(&[])?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    client.get("any key").await.context("a server has stopped serving")?;
    pair.router.end()?;
    let recover = ["router", "recover", "--servers", &servers, "--out", file];
    let found = pair.command(&recover)?;
    ensure!(found["servers"] == 2 && found["shards"] == 3 && found["lost_ranges"] == 0, "{found}");
    let again = pair.command(&recover).unwrap_err().to_string();
    ensure!(again.contains("it is not written over"), "{again}");
    pair.replace_router(&[("VMEMKV_ROUTER__RECOVERED", file)])?;

    let before = load.keys().len();
    let began = Instant::now();
    while load.keys().len() < before + 200 {
        ensure!(began.elapsed() < PATIENCE, "writes do not go on");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    println!("writes go on after {:?}", began.elapsed());
    ensure!(partition(&client).await?.len() == 3);
    pair.restart_server(0)?;
    pair.command(&["shard", "move", &moved, &pair.nodes[0].to_string()])?;
    pair.command(&["shard", "split", &moved, "--key", "a"])?;
    load.killing.store(true, std::sync::atomic::Ordering::SeqCst);
    joined(writers).await?;
    check_all(&client, &load).await?;
    Ok(())
}
