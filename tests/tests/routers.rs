//! Three routers, a server and a client as processes of their own: a router is lost under load, all
//! are restarted, one is replaced.
//!
//! Invariants under test: a write that was acknowledged is readable whatever happens to the routers;
//! any router answers everything; the group heals without help.

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use vmemkv_client::Client;
use vmemkv_tests::{Process, RouterPlace, turn, vmemkv};

const VMEMKV: &str = env!("CARGO_BIN_EXE_vmemkv-under-test");
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs a command against one router; what it prints.
fn command(addr: &str, arguments: &[&str]) -> Result<Value> {
    let output = vmemkv(VMEMKV).args(["--addr", addr, "--json"]).args(arguments).output()?;
    // A status that is not healthy is one too.
    ensure!(
        output.status.success() || arguments == ["status"] && !output.stdout.is_empty(),
        "vmemkv {arguments:?} at {addr}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Runs a command until it succeeds and its answer is as wanted.
fn until(addr: &str, arguments: &[&str], wanted: impl Fn(&Value) -> bool) -> Result<Value> {
    let begun = Instant::now();
    loop {
        let answer = command(addr, arguments);
        match answer {
            Ok(answer) if wanted(&answer) => return Ok(answer),
            answer if begun.elapsed() > PATIENCE => {
                return answer.and_then(|answer| anyhow::bail!("{arguments:?} stays {answer}"));
            }
            _ => std::thread::sleep(Duration::from_millis(50)),
        }
    }
}

/// Runs a command until the cluster shows what it does: an election may take its answer away.
fn change(
    addr: &str,
    arguments: &[&str],
    list: &[&str],
    shows: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let begun = Instant::now();
    loop {
        let told = command(addr, arguments);
        match command(addr, list) {
            Ok(list) if shows(&list) => return Ok(list),
            list => ensure!(begun.elapsed() < PATIENCE, "{told:?}: {list:?}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Only a leader with a quorum lists the server; a follower names a dead leader for a while.
fn is_led(status: &Value) -> bool {
    status["nodes"][0]["state"] == "up"
}

fn has_two_shards(list: &Value) -> bool {
    list["shards"].as_array().is_some_and(|shards| shards.len() == 2)
}

/// The routers as one of them lists them.
fn list(addr: &str) -> Result<Vec<Value>> {
    let list = until(addr, &["router", "list"], |list| {
        list["routers"].as_array().is_some_and(|all| all.iter().any(|r| r["leader"] == true))
    })?;
    Ok(list["routers"].as_array().cloned().unwrap_or_default())
}

fn id_of(list: &[Value], place: &RouterPlace) -> Result<String> {
    let known = list.iter().find(|router| router["raft_address"] == place.raft.as_str());
    Ok(known.context("the router is not listed")?["router_id"].to_string())
}

/// At which place the leader is.
fn leader(places: &[RouterPlace], ask: usize) -> Result<usize> {
    let list = list(&places[ask].grpc)?;
    let leads = list.iter().find(|router| router["leader"] == true).context("no leader")?;
    let at = places.iter().position(|place| leads["raft_address"] == place.raft.as_str());
    at.context("the leader is none of these")
}

/// What came of a load.
#[derive(Default)]
struct Load {
    stop: AtomicBool,
    /// Numbers below are acknowledged.
    acknowledged: AtomicU64,
    failed: AtomicU64,
    /// The longest put, in ms.
    longest_ms: AtomicU64,
}

/// Puts ascending numbers until it is told to stop; one that fails is put again.
async fn write(client: Client, load: Arc<Load>) {
    let mut number = 0;
    while !load.stop.load(Ordering::SeqCst) {
        let began = Instant::now();
        if client.put(format!("load/{number:08}"), number.to_string()).await.is_ok() {
            number += 1;
            load.acknowledged.store(number, Ordering::SeqCst);
        } else {
            load.failed.fetch_add(1, Ordering::SeqCst);
        }
        load.longest_ms.fetch_max(began.elapsed().as_millis() as u64, Ordering::SeqCst);
    }
}

fn start_server(folder: &Path, routers: &str) -> Result<Process> {
    let data = folder.join("server");
    let data = data.to_string_lossy();
    Process::start(
        VMEMKV,
        &[
            "server",
            "--json",
            "--listen",
            "127.0.0.1:0",
            "--http-listen",
            "127.0.0.1:0",
            "--routers",
            routers,
            "--data",
            &data,
        ],
        &[],
    )
}

/// Three routers and a server, healthy.
fn start_cluster(folder: &Path) -> Result<(Vec<RouterPlace>, Vec<Process>, Process)> {
    let mut places = Vec::new();
    for at in 0..3 {
        places.push(RouterPlace::new(folder, &format!("router-{at}"))?);
    }
    let raft: Vec<String> = places.iter().map(|place| place.raft.clone()).collect();
    let grpc = places.iter().map(|place| place.grpc.clone()).collect::<Vec<_>>();
    let routers: Vec<_> =
        places.iter().map(|place| place.start(VMEMKV, &raft)).collect::<Result<_>>()?;
    for router in &routers {
        router.ready(PATIENCE)?;
    }
    let server = start_server(folder, &grpc.join(","))?;
    server.ready(PATIENCE)?;
    until(&grpc[0], &["status"], |status| status["healthy"] == true)?;
    Ok((places, routers, server))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_routers_loses_restarts_and_replaces_members_under_load() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let mut places = Vec::new();
    for at in 0..3 {
        places.push(RouterPlace::new(folder.path(), &format!("router-{at}"))?);
    }
    let raft: Vec<String> = places.iter().map(|place| place.raft.clone()).collect();
    let grpc = places.iter().map(|place| place.grpc.clone()).collect::<Vec<_>>();

    // M18: the first waits for all.
    let mut routers: Vec<Option<Process>> = Vec::new();
    for place in &places[..2] {
        routers.push(Some(place.start(VMEMKV, &raft)?));
    }
    std::thread::sleep(Duration::from_millis(800));
    for router in routers.iter_mut().flatten() {
        ensure!(router.waits()?, "a router has not waited for the third one");
    }
    routers.push(Some(places[2].start(VMEMKV, &raft)?));
    for router in routers.iter().flatten() {
        router.ready(PATIENCE)?;
    }
    let mut server = start_server(folder.path(), &grpc.join(","))?;
    server.ready(PATIENCE)?;
    for addr in &grpc {
        until(addr, &["status"], |status| status["healthy"] == true)?;
    }

    let mut client = Client::builder().deadline(PATIENCE);
    for addr in &grpc {
        client = client.address(addr);
    }
    let client = client.connect().await?;
    let load = Arc::<Load>::default();
    let writer = tokio::spawn(write(client.clone(), Arc::clone(&load)));

    // The leader is killed under load: another one leads, and the load goes on.
    let lost = leader(&places, 0)?;
    let follower = (lost + 1) % 3;
    routers[lost].take().context("it runs")?.kill()?;
    let before = load.acknowledged.load(Ordering::SeqCst);
    let begun = Instant::now();
    until(&grpc[follower], &["status"], is_led)?;
    println!("another leader after {:?}", begun.elapsed());
    // Any router answers what only the leader can: the one that does not lead too.
    let new_leader = leader(&places, follower)?;
    ensure!(new_leader != lost);
    let other = 3 - lost - new_leader;
    let shards = until(&grpc[other], &["shard", "list"], |_| true)?;
    let shard = shards["shards"][0]["shard_id"].to_string();
    let split = ["shard", "split", &shard, "--key", "m"];
    change(&grpc[other], &split, &["shard", "list"], has_two_shards)?;
    until(&grpc[new_leader], &["shard", "list"], has_two_shards)?;
    until(&grpc[other], &["put", "through/the/proxy", "yes"], |_| true)?;

    // It comes back, and catches up without help.
    routers[lost] = Some(places[lost].start(VMEMKV, &raft)?);
    routers[lost].as_ref().context("it runs")?.ready(PATIENCE)?;
    until(&grpc[lost], &["shard", "list"], has_two_shards)?;
    ensure!(load.acknowledged.load(Ordering::SeqCst) > before, "the load has not gone on");
    // A client that knows the map asks no router for its requests.
    let (failed, longest_ms) =
        (load.failed.load(Ordering::SeqCst), load.longest_ms.load(Ordering::SeqCst));
    println!("without the leader: {failed} requests failed, the longest took {longest_ms} ms");
    ensure!(failed == 0, "{failed} requests of a routing client failed");

    // Field fault 19: all routers are restarted, then the server; it serves soon.
    let known = list(&grpc[0])?;
    for router in &mut routers {
        router.take().context("it runs")?.kill()?;
    }
    for (router, place) in routers.iter_mut().zip(&places) {
        *router = Some(place.start(VMEMKV, &raft)?);
    }
    for router in routers.iter().flatten() {
        router.ready(PATIENCE)?;
    }
    ensure!(list(&grpc[1])?.len() == known.len());
    server.kill()?;
    server = start_server(folder.path(), &grpc.join(","))?;
    server.ready(PATIENCE)?;
    until(&grpc[2], &["put", "after/the/restart", "yes"], |_| true)?;

    // One is replaced: added first, removed after; the removed one ends by itself.
    let place = RouterPlace::new(folder.path(), "router-3")?;
    let mut new = place.start(VMEMKV, &raft)?;
    std::thread::sleep(Duration::from_millis(300));
    ensure!(new.waits()?, "a new router has not waited to be added");
    let leads = leader(&places, 0)?;
    let (asked, removed) = ((leads + 1) % 3, (leads + 2) % 3);
    let count = |list: &Value| list["routers"].as_array().map_or(0, Vec::len);
    let add = ["router", "add", &place.raft];
    change(&grpc[asked], &add, &["router", "list"], |list| count(list) == 4)?;
    new.ready(PATIENCE)?;
    let listed = list(&place.grpc)?;
    id_of(&listed, &place)?;
    let removed_id = id_of(&listed, &places[removed])?;
    let remove = ["router", "remove", &removed_id];
    change(&grpc[asked], &remove, &["router", "list"], |list| count(list) == 3)?;
    let mut gone = routers[removed].take().context("it runs")?;
    ensure!(!gone.ended(PATIENCE)?, "a router that was removed ends as a failure");
    ensure!(list(&place.grpc)?.len() == 3);
    // The new one counts: with it and one old router there is a quorum.
    routers[leads].take().context("it runs")?.kill()?;
    until(&place.grpc, &["status"], is_led)?;
    until(&place.grpc, &["get", "through/the/proxy"], |_| true)?;

    load.stop.store(true, Ordering::SeqCst);
    writer.await?;
    let count = load.acknowledged.load(Ordering::SeqCst);
    println!("{count} writes under load");
    for number in 0..count {
        let found = client.get(format!("load/{number:08}")).await?;
        ensure!(found.as_deref() == Some(number.to_string().as_bytes()), "{number}: {found:?}");
    }
    drop((server, new));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ff33_a_leader_that_is_suspended_is_replaced_and_says_nothing_old() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let (places, routers, server) = start_cluster(folder.path())?;
    let grpc = places.iter().map(|place| place.grpc.clone()).collect::<Vec<_>>();
    let shards = until(&grpc[0], &["shard", "list"], |_| true)?;
    let shard = shards["shards"][0]["shard_id"].to_string();

    let leads = leader(&places, 0)?;
    let (one, other) = ((leads + 1) % 3, (leads + 2) % 3);
    routers[leads].signal(libc::SIGSTOP);
    // A call that waits for the suspended one ends; the next goes to another leader. The server
    // finds it too, whichever router it spoke to.
    let begun = Instant::now();
    let split = ["shard", "split", &shard, "--key", "m"];
    change(&grpc[one], &split, &["shard", "list"], has_two_shards)?;
    println!("split after {:?}", begun.elapsed());
    ensure!(has_two_shards(&until(&grpc[other], &["shard", "list"], |_| true)?));

    // Field fault 33: the suspended one believes that it leads. It does not answer from what it knew.
    routers[leads].signal(libc::SIGCONT);
    let begun = Instant::now();
    loop {
        match command(&grpc[leads], &["shard", "list"]) {
            Ok(list) => {
                ensure!(has_two_shards(&list), "an old list: {list}");
                break;
            }
            Err(error) => ensure!(begun.elapsed() < PATIENCE, "{error}"),
        }
    }
    for addr in &grpc {
        until(addr, &["status"], |status| status["healthy"] == true)?;
    }
    drop((server, routers));
    Ok(())
}

#[test]
fn commands_say_who_is_lost() -> Result<()> {
    let _turn = turn();
    let folder = vmemkv_tests::folder()?;
    let (places, mut routers, server) = start_cluster(folder.path())?;
    server.kill()?;
    let arguments = ["--addr", &places[0].grpc, "checksum", "--timeout", "60s"];
    let mut checksum = vmemkv(VMEMKV).args(arguments).stderr(Stdio::piped()).spawn()?;
    let said = BufReader::new(checksum.stderr.take().context("no stderr")?);
    let is_named = said.lines().map_while(Result::ok).any(|line| line.contains("no heartbeat"));
    checksum.kill()?;
    checksum.wait()?;
    ensure!(is_named, "checksum does not say for whom it waits");

    let leads = leader(&places, 0)?;
    routers[(leads + 1) % 3].end()?;
    routers[(leads + 2) % 3].end()?;
    until(&places[leads].grpc, &["status"], |status| {
        status["healthy"] == false && status["nodes"].as_array().is_some_and(Vec::is_empty)
    })?;
    Ok(())
}
