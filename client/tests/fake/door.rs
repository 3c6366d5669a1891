//! A door before a server that is shut in the face of who comes first, as servers do that shut down.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

/// What a client hears that has sent a request which nobody begins. Frames of RFC 9113: length, type, flags,
/// stream, and what they carry.
#[derive(Clone, Copy, Debug)]
pub enum Farewell {
    /// RST_STREAM with REFUSED_STREAM.
    RefusedStream,
    /// GOAWAY, which vouches for no request.
    GoAway,
    /// Nothing but a reset: the connection had not been accepted yet when the port was closed.
    Reset,
}

const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const RST_STREAM_1_REFUSED: [u8; 13] = [0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 7];
const GOAWAY_0: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
const PREFACE_BYTES: usize = 24;
const HEADERS: u8 = 1;

pub async fn open(server: String, farewell: Farewell) -> (SocketAddr, JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let (first, _) = listener.accept().await.unwrap();
        match farewell {
            Farewell::RefusedStream => shut(first, &RST_STREAM_1_REFUSED).await,
            Farewell::GoAway => shut(first, &GOAWAY_0).await,
            Farewell::Reset => reset(first).await,
        }
        loop {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(&server).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    (address, task)
}

/// Answers the first request with a farewell, and reads on until the client goes.
async fn shut(mut client: TcpStream, farewell: &[u8]) {
    client.write_all(&SETTINGS).await.unwrap();
    client.read_exact(&mut [0; PREFACE_BYTES]).await.unwrap();
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await.unwrap();
        let length = head[..3].iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
        client.read_exact(&mut vec![0; length]).await.unwrap();
        if head[3] == HEADERS {
            break;
        }
    }
    client.write_all(farewell).await.unwrap();
    tokio::spawn(async move { while client.read(&mut [0; 1024]).await.is_ok_and(|n| n > 0) {} });
}

/// Leaves a client the time to send a request. A socket that is closed unread is reset.
async fn reset(client: TcpStream) {
    client.readable().await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
}
