//! Who gets through a door, and who does not.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::server::Connected as _;
use tower::{Layer as _, ServiceExt as _};

use crate::authority::{Authority, Issued};
use crate::connection::LINGER;
use crate::connector::Connector;
use crate::reread::Reread as _;
use crate::tls::Tls;
use crate::{Connection, Door, Guard, TlsFiles, TlsSettings, Wire};

/// A directory with an authority and certificates of it.
struct Certificates {
    dir: TempDir,
    authority: Authority,
}

impl Certificates {
    fn new() -> Self {
        let authority = Authority::create().unwrap();
        let certificates = Self { dir: tempfile::tempdir().unwrap(), authority };
        certificates.write("ca", &certificates.authority.to_pem());
        certificates.issue("server", 2);
        certificates.issue("client", 2);
        certificates
    }

    fn write(&self, name: &str, issued: &Issued) {
        std::fs::write(self.dir.path().join(format!("{name}.crt")), &issued.cert).unwrap();
        std::fs::write(self.dir.path().join(format!("{name}.key")), &issued.key).unwrap();
    }

    /// Makes or replaces a certificate for 127.0.0.1.
    fn issue(&self, name: &str, days: i64) {
        let hosts = ["127.0.0.1".parse().unwrap()];
        self.write(name, &self.authority.issue(name, &hosts, days).unwrap());
    }

    fn process(&self, name: &str, client_certs: bool) -> Wire {
        self.process_with(name, &TlsSettings { client_certs, ..TlsSettings::default() })
    }

    fn process_with(&self, name: &str, settings: &TlsSettings) -> Wire {
        let file = |end: &str| Some(self.dir.path().join(end));
        let (cert, key) = (file(&format!("{name}.crt")), file(&format!("{name}.key")));
        let settings = TlsSettings { cert, key, ca: file("ca.crt"), ..settings.clone() };
        Wire::of_process(&settings).unwrap()
    }

    fn client(&self, name: Option<&str>) -> TlsFiles {
        let dir = self.dir.path();
        let files = TlsFiles::signed_by(dir.join("ca.crt"));
        match name {
            Some(name) => {
                let path = |end: &str| dir.join(format!("{name}.{end}"));
                files.with_identity(path("crt"), path("key"))
            }
            None => files,
        }
    }
}

/// Answers every byte with twice as much, behind a door.
async fn serve(wire: Wire, door: Door) -> std::net::SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut connection = wire.accept(door, stream);
            tokio::spawn(async move {
                while let Ok(byte) = connection.read_u8().await {
                    if connection.write_u8(byte.wrapping_mul(2)).await.is_err() {
                        break;
                    }
                    let _ = connection.flush().await;
                }
            });
        }
    });
    address
}

/// Agrees on TLS as a client with these files.
async fn greet(files: &TlsFiles, stream: TcpStream) -> std::io::Result<TlsStream<TcpStream>> {
    let tls = Tls::open(files.clone(), None).unwrap();
    let mut config = (*tls.client()).clone();
    config.alpn_protocols.clear();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    TlsConnector::from(std::sync::Arc::new(config)).connect(name, stream).await
}

/// Whether a client with these files gets an answer.
async fn gets_through(files: &TlsFiles, address: std::net::SocketAddr) -> bool {
    let call = async {
        let mut stream = greet(files, TcpStream::connect(address).await?).await?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        stream.read_u8().await
    };
    matches!(tokio::time::timeout(Duration::from_secs(20), call).await, Ok(Ok(2)))
}

#[tokio::test]
async fn doors_ask_for_what_they_should() {
    let own = Certificates::new();
    let stranger = Certificates::new();
    let (with, without) = (own.client(Some("client")), own.client(None));
    // One that trusts the server, and shows a certificate of somebody else.
    let foreign = TlsFiles::signed_by(own.dir.path().join("ca.crt")).with_identity(
        stranger.dir.path().join("client.crt"),
        stranger.dir.path().join("client.key"),
    );
    for (door, client_certs, http_client_certs, who_passes) in [
        (Door::Clients, true, false, [true, false, false]),
        (Door::Clients, false, true, [true, true, false]),
        (Door::Peers, false, false, [true, false, false]),
        (Door::Http, true, false, [true, true, true]),
        (Door::Http, false, true, [true, false, false]),
    ] {
        let settings = TlsSettings { client_certs, http_client_certs, ..TlsSettings::default() };
        let address = serve(own.process_with("server", &settings), door).await;
        for (files, passes) in [&with, &without, &foreign].into_iter().zip(who_passes) {
            assert_eq!(
                gets_through(files, address).await,
                passes,
                "{door:?} {client_certs} {files:?}"
            );
        }
        // Whoever trusts somebody else does not talk to this server.
        assert!(!gets_through(&stranger.client(Some("client")), address).await, "{door:?}");
    }
}

#[tokio::test]
async fn an_expired_certificate_does_not_pass_and_a_renewed_one_does() {
    let own = Certificates::new();
    own.issue("client", -1);
    let address = serve(own.process("server", true), Door::Clients).await;
    let files = own.client(Some("client"));
    assert!(!gets_through(&files, address).await);
    own.issue("client", 2);
    assert!(gets_through(&files, address).await);

    // The server's own, while it runs: it is read again within seconds.
    own.issue("server", -1);
    until("the expired certificate is shown", async || !gets_through(&files, address).await).await;
    own.issue("server", 1);
    until("the renewed certificate is shown", async || gets_through(&files, address).await).await;
    // A key without its certificate is not used: the old pair stays in force until both are there.
    let expired = own.authority.issue("server", &["127.0.0.1".parse().unwrap()], -1).unwrap();
    std::fs::write(own.dir.path().join("server.key"), &expired.key).unwrap();
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(gets_through(&files, address).await);
    own.write("server", &expired);
    until("the next pair is shown", async || !gets_through(&files, address).await).await;
}

#[tokio::test]
async fn a_process_takes_no_certificate_of_an_authority_that_it_does_not_trust() {
    let (own, other) = (Certificates::new(), Authority::create().unwrap());
    let open = || Tls::open(own.client(Some("server")), Some(TlsSettings::default().doors()));
    let running = open().unwrap();
    let before = running.client();
    for days in [-1, 1] {
        own.write("server", &other.issue("server", &["a.org".parse().unwrap()], days).unwrap());
        for error in [open().err(), running.look().err()] {
            let error = error.unwrap().to_string();
            assert!(error.contains("server.crt: it must be signed by"), "{error}");
        }
    }
    assert!(std::sync::Arc::ptr_eq(&before, &running.client()));
    let both = own.authority.to_pem().cert + &other.to_pem().cert;
    std::fs::write(own.dir.path().join("ca.crt"), both).unwrap();
    assert!(running.look().unwrap());
}

#[tokio::test]
async fn a_process_takes_no_certificate_that_is_not_for_both_ends_of_a_call() {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    let own = Certificates::new();
    let open = || Tls::open(own.client(Some("server")), Some(TlsSettings::default().doors()));
    let running = open().unwrap();
    let refused = |reason: &str| {
        for error in [open().err(), running.look().err()] {
            let error = error.unwrap().to_string();
            assert!(error.contains(reason), "{error}");
        }
    };
    own.write("server", &own.authority.issue("server", &[], 1).unwrap());
    refused("server.crt: it names no host");

    let mut authority = rcgen::CertificateParams::default();
    authority.distinguished_name.push(rcgen::DnType::CommonName, "vmemkv CA");
    let key = rcgen::KeyPair::from_pem(&own.authority.to_pem().key).unwrap();
    let issuer = rcgen::Issuer::new(authority, key);
    let issue_for = |usages| {
        let mut params = rcgen::CertificateParams::new(["a.org".to_owned()]).unwrap();
        params.extended_key_usages = usages;
        let key = rcgen::KeyPair::generate().unwrap();
        let cert = params.signed_by(&key, &issuer).unwrap().pem();
        own.write("server", &Issued { cert, key: key.serialize_pem() });
    };
    for usage in [ServerAuth, ClientAuth] {
        issue_for(vec![usage]);
        refused("for servers and clients");
    }
    issue_for(vec![ServerAuth, ClientAuth]);
    assert!(running.look().unwrap());
}

#[tokio::test]
async fn an_authority_that_is_taken_out_is_not_trusted_though_it_has_signed_the_own_certificate() {
    take_the_authority_out(None).await;
}

#[tokio::test]
async fn an_authority_that_is_taken_out_is_not_trusted_though_the_own_key_is_missing() {
    take_the_authority_out(Some("server.key")).await;
}

async fn take_the_authority_out(missing: Option<&'static str>) {
    let (own, new) = (Certificates::new(), Authority::create().unwrap());
    let address = serve(own.process("server", true), Door::Clients).await;
    own.write("old", &own.authority.to_pem());
    let path = |name| own.dir.path().join(name);
    let old =
        TlsFiles::signed_by(path("old.crt")).with_identity(path("client.crt"), path("client.key"));
    assert!(gets_through(&old, address).await);
    if let Some(name) = missing {
        std::fs::remove_file(path(name)).unwrap();
    }
    own.write("ca", &new.to_pem());
    until("it is shut out", async || !gets_through(&old, address).await).await;
}

#[tokio::test]
async fn a_failed_greeting_says_what_it_means() {
    let (own, stranger) = (Certificates::new(), Certificates::new());
    let connector = Connector(Tls::open(own.client(None), None).unwrap());
    for (wire, door, meaning) in [
        (Wire::default(), Door::Clients, "it does not speak TLS"),
        (own.process("server", false), Door::Http, "this is no gRPC port"),
        (stranger.process("server", false), Door::Clients, "it is signed by another authority"),
    ] {
        let uri = format!("http://{}", serve(wire, door).await).parse().unwrap();
        let error = connector.clone().oneshot(uri).await.unwrap_err().to_string();
        assert!(error.starts_with(meaning), "{error}");
    }
}

async fn until(what: &str, holds: impl AsyncFn() -> bool) {
    for _ in 0..200 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("never: {what}");
}

#[tokio::test]
async fn without_a_certificate_only_data_is_open() {
    let own = Certificates::new();
    let service = tower::service_fn(|_: Request<Body>| async {
        Ok::<_, Infallible>(Response::new(Body::default()))
    });
    for (files, trusted) in [(own.client(None), false), (own.client(Some("client")), true)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = tokio::spawn(async move { gets_through(&files, address).await });
        let (stream, _) = listener.accept().await.unwrap();
        let mut connection = own.process("server", false).accept(Door::Clients, stream);
        let caller = connection.connect_info();
        connection.read_u8().await.unwrap();
        connection.write_u8(2).await.unwrap();
        connection.flush().await.unwrap();
        assert!(client.await.unwrap());
        for (path, is_open) in [
            ("/vmemkv.v1.Kv/Put", true),
            ("/vmemkv.v1.Router/Locate", true),
            ("/grpc.health.v1.Health/Check", true),
            ("/vmemkv.v1.Admin/MoveShard", false),
            ("/vmemkv.v1.NodeAdmin/Checkpoint", false),
            ("/vmemkv.internal.v1.Node/SealMove", false),
            ("/vmemkv.internal.v1.Control/Register", false),
        ] {
            let mut request = Request::builder().uri(path).body(Body::empty()).unwrap();
            request.extensions_mut().insert(caller.clone());
            let response = Guard.layer(service).oneshot(request).await.unwrap();
            let refused = Status::from_header_map(response.headers());
            assert_eq!(refused.is_none(), is_open || trusted, "{path}: {refused:?}");
        }
    }
}

#[tokio::test]
async fn clear_text_gets_no_answer_from_a_door_with_tls() {
    let own = Certificates::new();
    let address = serve(own.process("server", false), Door::Clients).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer).await;
    // An alert at most, which is no data.
    assert!(answer.is_empty() || answer[0] == 21, "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn whoever_says_nothing_is_cut_off() {
    let own = Certificates::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (stream, _) = listener.accept().await.unwrap();
    let mut connection = own.process("server", true).accept(Door::Clients, stream);
    // Time runs by itself here once there is nothing else to do.
    let error = connection.read_u8().await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
    assert_eq!(
        connection.read_u8().await.unwrap_err().kind(),
        std::io::ErrorKind::ConnectionAborted
    );
    drop(silent);
}

#[tokio::test(start_paused = true)]
async fn whoever_asks_for_nothing_is_cut_off() {
    for door in [Door::Clients, Door::Peers, Door::Http] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut slow = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut connection = Wire::default().accept(door, stream);
        // A byte now and then keeps no place.
        let trickle = tokio::spawn(async move {
            while slow.write_u8(b'P').await.is_ok() {
                tokio::time::sleep(Duration::from_secs(7)).await;
            }
        });
        let began = tokio::time::Instant::now();
        let error = loop {
            if let Err(error) = connection.read_u8().await {
                break error;
            }
        };
        assert_eq!(error.kind(), std::io::ErrorKind::TimedOut, "{door:?}");
        assert!(began.elapsed() < Duration::from_secs(130), "{door:?}");
        trickle.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn whoever_is_answered_or_speaks_http_2_stays() {
    for (door, greeting) in [(Door::Clients, 24), (Door::Http, 1)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let mut connection = Wire::default().accept(door, stream);
        let mut greeted = vec![0; greeting];
        client.write_all(&greeted).await.unwrap();
        connection.read_exact(&mut greeted).await.unwrap();
        for _ in 0..5 {
            let late = tokio::time::timeout(Duration::from_secs(100), connection.read_u8());
            assert!(late.await.is_err(), "{door:?}: it may be silent");
            connection.write_u8(1).await.unwrap();
            client.read_u8().await.unwrap();
        }
    }
}

#[tokio::test]
async fn what_is_wrong_with_a_file_is_said() {
    let own = Certificates::new();
    let path = |name: &str| own.dir.path().join(name);
    let error = |ca: &Path, cert: &Path, key: &Path| {
        let files = TlsFiles::signed_by(ca).with_identity(cert, key);
        Wire::of_client(&files).unwrap_err().to_string()
    };
    let (ca, cert, key) = (path("ca.crt"), path("server.crt"), path("server.key"));
    let missing = error(&path("none.crt"), &cert, &key);
    assert!(missing.contains("cannot read") && missing.contains("none.crt"), "{missing}");
    let swapped = error(&ca, &key, &cert);
    assert!(swapped.contains("server.key") && swapped.contains("no certificate"), "{swapped}");
    let no_key = error(&ca, &cert, &ca);
    assert!(no_key.contains("ca.crt") && no_key.contains("no private key"), "{no_key}");
    let other = error(&ca, &cert, &path("client.key"));
    assert!(other.contains("client.key") && other.contains("does not go with"), "{other}");
}

/// How long a server takes to close, if its client goes on speaking, and then closes too or does not.
async fn time_to_close(
    mut server: Connection,
    mut client: impl AsyncRead + AsyncWrite + Unpin,
    closes_too: bool,
) -> Duration {
    let began = std::time::Instant::now();
    let mut closing = Box::pin(server.shutdown());
    let is_over = tokio::time::timeout(Duration::ZERO, &mut closing).await.is_ok();
    assert!(!is_over, "what the client still says would be answered by a reset");
    assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "the client is told at once");
    client.write_all(b"an update of a window").await.unwrap();
    client.flush().await.unwrap();
    if closes_too {
        client.shutdown().await.unwrap();
    }
    tokio::time::timeout(Duration::from_secs(60), closing).await.unwrap().unwrap();
    began.elapsed()
}

#[tokio::test]
async fn a_closed_connection_waits_for_the_other_side_but_not_for_ever() {
    let own = Certificates::new();
    let time_to_close = async |is_secure, closes_too| {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let wire = if is_secure { own.process("server", false) } else { Wire::default() };
        let mut server = wire.accept(Door::Clients, listener.accept().await.unwrap().0);
        if !is_secure {
            return time_to_close(server, client, closes_too).await;
        }
        let files = own.client(None);
        let (client, ()) = tokio::try_join!(greet(&files, client), server.flush()).unwrap();
        time_to_close(server, client, closes_too).await
    };
    for is_secure in [false, true] {
        assert!(time_to_close(is_secure, false).await >= LINGER);
        // A busy machine may hold up some.
        let mut tries = 0..10;
        while time_to_close(is_secure, true).await >= LINGER {
            tries.next().expect("it waits for who has closed");
        }
    }
}
