//! [`Connector`]: makes connections by TLS for tonic.
//!
//! Invariants: each connection is made with the certificates in force at that moment, also when a channel
//! connects again; the other side must show a certificate for the host that was asked for.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper_util::rt::TokioIo;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use tonic::codegen::http::Uri;
use tower::Service;
use vmemkv_proto::peer;

use crate::tls::Tls;

/// Tries the addresses of a host in turn; all together get the time for a connection.
async fn connect(host: &str, port: u16) -> io::Result<TcpStream> {
    let addresses: Vec<_> = lookup_host((host, port)).await?.collect();
    let each = peer::CONNECT_TIMEOUT / u32::try_from(addresses.len()).unwrap_or(u32::MAX).max(1);
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for address in addresses {
        match tokio::time::timeout(each, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::Error::new(io::ErrorKind::TimedOut, "no answer"),
        }
    }
    Err(last)
}

/// Makes connections by TLS.
#[derive(Clone)]
pub(crate) struct Connector(pub(crate) Arc<Tls>);

impl Service<Uri> for Connector {
    type Response = TokioIo<TlsStream<TcpStream>>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = Arc::clone(&self.0);
        Box::pin(async move {
            let invalid = |what| io::Error::new(io::ErrorKind::InvalidInput, what);
            let host = uri.host().ok_or_else(|| invalid("the address has no host"))?;
            let port = uri.port_u16().ok_or_else(|| invalid("the address has no port"))?;
            // An IPv6 address is in brackets there, and nowhere else.
            let host = host.trim_start_matches('[').trim_end_matches(']');
            let name = ServerName::try_from(host.to_owned())
                .map_err(|_| invalid("no certificate can name this host"))?;
            let stream = connect(host, port).await?;
            stream.set_nodelay(true)?;
            let greeted = TlsConnector::from(tls.client()).connect(name, stream).await;
            greeted.map(TokioIo::new).map_err(explained)
        })
    }
}

/// The failure of a greeting, with what it means where its own words do not tell an operator.
fn explained(error: io::Error) -> io::Error {
    let meaning = match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => "it does not speak TLS",
        Some(Error::AlertReceived(AlertDescription::NoApplicationProtocol)) => {
            "this is no gRPC port"
        }
        Some(Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "it is signed by another authority, or lacks its chain",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{meaning} ({error})"))
}
