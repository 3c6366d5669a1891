//! What one connection may have: so many streams, for so long. Its frames of HTTP/2 (RFC 9113) are made by hand,
//! since a library would keep to what the server asks.

#![allow(clippy::big_endian_bytes, reason = "the order of HTTP/2")]

use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::harness::{Fixture, channel, eventually, get};

const HANGS: Duration = Duration::from_secs(60);
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Kinds of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// Flags.
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
/// Codes of errors.
const REFUSED_STREAM: u32 = 7;
const CANCEL: u32 = 8;
const ENHANCE_YOUR_CALM: u32 = 11;

#[derive(Debug)]
struct Frame {
    kind: u8,
    stream: u32,
    payload: Vec<u8>,
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

fn headers(stream: u32, fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        // A literal that is not indexed (RFC 7541, 6.2.2).
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).unwrap());
            block.extend(text.bytes());
        }
    }
    frame(HEADERS, END_HEADERS, stream, &block)
}

/// Begins a BatchGet that asks for nothing and never ends.
fn batch_get(stream: u32) -> Vec<u8> {
    call(stream, "/vmemkv.v1.Kv/BatchGet")
}

fn call(stream: u32, path: &str) -> Vec<u8> {
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "test"),
        (":path", path),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    headers(stream, &fields)
}

/// A client that does what it is told, whatever the server says.
struct Rude {
    socket: TcpStream,
    was_asked_to_end: bool,
}

impl Rude {
    async fn connect(fixture: &Fixture) -> Self {
        let mut socket = TcpStream::connect(fixture.server.grpc_addr()).await.unwrap();
        socket.write_all(PREFACE).await.unwrap();
        let mut rude = Self { socket, was_asked_to_end: false };
        rude.send(SETTINGS, 0, 0, &[]).await;
        rude
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.socket.write_all(&frame(kind, flags, stream, payload)).await.unwrap();
    }

    async fn open(&mut self, stream: u32) {
        self.socket.write_all(&batch_get(stream)).await.unwrap();
    }

    /// The next frame; none if the server has closed the connection. Pings are answered.
    async fn read(&mut self) -> Option<Frame> {
        let mut head = [0; 9];
        self.socket.read_exact(&mut head).await.ok()?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        self.socket.read_exact(&mut payload).await.ok()?;
        let (kind, flags) = (head[3], head[4]);
        self.was_asked_to_end |= kind == GOAWAY;
        if kind == PING && flags != ACK {
            self.send(PING, ACK, 0, &payload).await;
        }
        let stream = u32::from_be_bytes(head[5..].try_into().unwrap());
        Some(Frame { kind, stream, payload })
    }

    /// The next frame that is wanted; none if the server closes the connection before.
    async fn next(&mut self, is_wanted: impl Fn(&Frame) -> bool) -> Option<Frame> {
        let wanted = async {
            loop {
                let frame = self.read().await?;
                if is_wanted(&frame) {
                    return Some(frame);
                }
            }
        };
        timeout(HANGS, wanted).await.expect("neither the frame nor the end has come")
    }

    async fn until_asked_to_end(&mut self) {
        if !self.was_asked_to_end {
            self.next(|frame| frame.kind == GOAWAY).await.expect("it was cut without being asked");
        }
    }

    async fn until_closed(&mut self) {
        self.next(|_| false).await;
    }

    /// Opens a stream; false if it is refused.
    async fn is_let_in(&mut self, stream: u32) -> bool {
        self.open(stream).await;
        let answer = self.next(|frame| frame.stream == stream).await.unwrap();
        let is_refused =
            answer.kind == RST_STREAM && answer.payload == REFUSED_STREAM.to_be_bytes();
        assert!(is_refused || answer.kind == HEADERS, "{answer:?}");
        !is_refused
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_beyond_the_limit_are_refused_to_that_connection_alone() {
    let fixture = Fixture::configured(|config| config.limits.max_concurrent_streams = 3).await;
    let mut rude = Rude::connect(&fixture).await;
    for stream in [1, 3, 5] {
        assert!(rude.is_let_in(stream).await);
    }
    assert!(!rude.is_let_in(7).await);
    fixture.client().await.get(get("a")).await.unwrap();
    rude.send(RST_STREAM, 0, 1, &CANCEL.to_be_bytes()).await;
    assert!(rude.is_let_in(9).await, "a stream has ended");
    assert!(!rude.is_let_in(11).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_that_come_with_the_end_of_their_connection_give_their_places_back() {
    let fixture = Fixture::configured(|config| config.limits.max_concurrent_calls = 8).await;
    let mut rude = Rude::connect(&fixture).await;
    let mut burst: Vec<u8> = (1..40).step_by(2).flat_map(batch_get).collect();
    // The transport closes the connection for this one.
    let fields = [(":method", "CONNECT"), (":authority", "test"), ("content-length", "1")];
    burst.extend(headers(41, &fields));
    rude.socket.write_all(&burst).await.unwrap();
    rude.until_closed().await;
    let client = fixture.client().await;
    eventually(async || client.clone().batch_get(futures::stream::empty()).await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_connection_is_asked_to_end_and_cut_after_its_grace() {
    let fixture = Fixture::configured(|config| {
        config.limits.connection_age_ms = 2000;
        // Longer than a busy machine stalls: the cut would overtake the asking.
        config.limits.connection_age_grace_ms = 8000;
    })
    .await;
    let began = Instant::now();
    let mut rude = Rude::connect(&fixture).await;
    assert!(rude.is_let_in(1).await);
    rude.until_asked_to_end().await;
    assert!(began.elapsed() >= Duration::from_secs(2));
    rude.until_closed().await;
    assert!(began.elapsed() >= Duration::from_secs(10));
    fixture.client().await.get(get("a")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_grace_an_old_connection_ends_with_its_last_stream() {
    let fixture = Fixture::configured(|config| config.limits.connection_age_ms = 2000).await;
    let mut rude = Rude::connect(&fixture).await;
    assert!(rude.is_let_in(1).await);
    rude.until_asked_to_end().await;
    assert!(timeout(Duration::from_secs(1), rude.until_closed()).await.is_err(), "it was cut");
    rude.send(PING, 0, 0, &[0; 8]).await;
    rude.next(|frame| frame.kind == PING).await.expect("it is not served any more");
    rude.send(RST_STREAM, 0, 1, &CANCEL.to_be_bytes()).await;
    rude.until_closed().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_frames_that_need_resets_ends_its_connection() {
    const LAST: u32 = 20_001;
    let fixture = Fixture::start().await;
    let mut rude = Rude::connect(&fixture).await;
    // All before it count as closed.
    assert!(rude.is_let_in(LAST).await);
    let flood: Vec<u8> = (1..LAST).step_by(2).flat_map(|at| frame(DATA, 0, at, &[0])).collect();
    rude.socket.write_all(&flood).await.unwrap();
    let end = rude.next(|frame| frame.kind == GOAWAY || frame.stream == LAST - 2).await;
    // The close may overtake the reason.
    if let Some(end) = end {
        assert_eq!(end.kind, GOAWAY, "all of it was answered");
        assert_eq!(end.payload[4..8], ENHANCE_YOUR_CALM.to_be_bytes());
    }
    fixture.client().await.get(get("a")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_that_stall_are_shed_and_keep_out_no_other_connection() {
    let fixture = Fixture::configured(|config| config.limits.max_concurrent_calls = 8).await;
    let mut rude = Rude::connect(&fixture).await;
    for stream in (1..200).step_by(2) {
        rude.socket.write_all(&call(stream, "/grpc.health.v1.Health/Check")).await.unwrap();
    }
    rude.next(|frame| frame.stream == 199).await.unwrap();
    assert_eq!(fixture.metric("vmemkv_rpc_shed_total").await, 100 - 8 - 4);
    let mut other = HealthClient::new(channel(&fixture.server).await);
    for _ in 0..10 {
        other.check(HealthCheckRequest::default()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_http_port_makes_few_pages_for_who_reads_none_and_not_for_long() {
    /// SETTINGS_INITIAL_WINDOW_SIZE.
    const NO_WINDOW: [u8; 6] = [0, 4, 0, 0, 0, 0];
    let fixture = Fixture::start().await;
    let socket = TcpStream::connect(fixture.server.http_addr()).await.unwrap();
    let mut rude = Rude { socket, was_asked_to_end: false };
    let fields =
        [(":method", "GET"), (":scheme", "http"), (":authority", "test"), (":path", "/metrics")];
    let mut burst = [PREFACE, &frame(SETTINGS, 0, 0, &NO_WINDOW)].concat();
    burst.extend((1..100).step_by(2).flat_map(|stream| headers(stream, &fields)));
    rude.socket.write_all(&burst).await.unwrap();
    let mut pages = 0;
    while rude.next(|frame| frame.kind == HEADERS).await.is_some() {
        pages += 1;
    }
    assert_eq!(pages, 4);
}
