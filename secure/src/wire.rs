//! [`Wire`]: how a process or a client speaks on its connections.
//!
//! Invariants: a wire with TLS never falls back to clear text; a token is shown with every call, and nowhere else.

use std::fmt;
use std::sync::Arc;

use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tonic::Status;
use tonic::transport::Endpoint;
use tower::{BoxError, ServiceExt as _};
use vmemkv_proto::peer;

use crate::channel::Channel;
use crate::connection::Connection;
use crate::connector::Connector;
use crate::files::{TlsError, TlsFiles};
use crate::link::{Link, LinkSettings};
use crate::places;
use crate::settings::TlsSettings;
use crate::tls::Tls;
use crate::token::{Shown, Token};
#[cfg(feature = "tokens")]
use crate::tokens::Tokens;

/// Clear text (the default) or TLS, with or without tokens; cheap to clone.
#[derive(Clone, Default)]
pub struct Wire {
    tls: Option<Arc<Tls>>,
    /// Shown with every call.
    pub(crate) token: Option<Arc<Shown>>,
    /// Those of callers; none: they need none.
    #[cfg(feature = "tokens")]
    pub(crate) callers: Option<Arc<Tokens>>,
}

/// Who calls a port: what it asks them for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Door {
    /// Clients, by gRPC. They show a certificate, unless the settings let them off.
    Clients,
    /// Routers and servers, by gRPC. They always show a certificate.
    Peers,
    /// Probes and browsers, by HTTP. They show none, unless the settings ask for it.
    Http,
}

impl Wire {
    /// How a router or server speaks; call it within a runtime.
    pub fn of_process(settings: &TlsSettings) -> Result<Self, TlsError> {
        let files = settings.files()?;
        let tls = files.map(|files| Tls::open(files, Some(settings.doors()))).transpose()?;
        Ok(Self { tls, ..Self::default() })
    }

    /// How a client speaks to a service with TLS; call it within a runtime.
    pub fn of_client(files: &TlsFiles) -> Result<Self, TlsError> {
        Ok(Self { tls: Some(Tls::open(files.clone(), None)?), ..Self::default() })
    }

    /// The same with a token that its calls show.
    #[must_use]
    pub fn with_token(self, token: Token) -> Self {
        Self { token: Some(Shown::always(token)), ..self }
    }

    /// Whether it is TLS.
    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// How many seconds are left until the certificate that it shows ends; none: it shows none.
    #[cfg(feature = "http")]
    pub fn certificate_seconds_left(&self) -> Option<u64> {
        self.tls.as_ref()?.seconds_left()
    }

    /// Takes a connection that has been accepted; call it within a runtime.
    pub fn accept(&self, door: Door, stream: TcpStream) -> Connection {
        let Some(place) = places::OF_PROCESS.take(door) else {
            return Connection::refused(door, &stream);
        };
        let Some(tls) = &self.tls else { return Connection::clear(door, stream, place) };
        match tls.server(door) {
            Some(config) => Connection::secure(door, stream, config, place),
            None => Connection::refused(door, &stream),
        }
    }

    /// A channel to one of our own processes, HOST:PORT, which connects when it is used.
    pub fn channel(&self, address: &str) -> Result<Channel, Status> {
        Ok(self.connect_lazy(&peer::endpoint(address)?))
    }

    /// A channel to an `http` endpoint, which connects when it is used.
    pub fn connect_lazy(&self, endpoint: &Endpoint) -> Channel {
        let channel = match &self.tls {
            Some(tls) => endpoint.connect_with_connector_lazy(Connector(Arc::clone(tls))),
            None => endpoint.connect_lazy(),
        };
        Channel::new(channel, self.token.clone())
    }

    /// A channel to an `http` endpoint that is connected.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        let channel = match &self.tls {
            Some(tls) => endpoint.connect_with_connector(Connector(Arc::clone(tls))).await,
            None => endpoint.connect().await,
        };
        channel.map(|channel| Channel::new(channel, self.token.clone()))
    }

    /// A channel of one connection, which its server has accepted: one that stops leaves no write on it in doubt. It does
    /// not connect again; see [`Channel::has_ended`].
    ///
    /// Waits as long as the server says nothing. An error means that no call was sent.
    pub async fn link(&self, settings: LinkSettings) -> Result<Channel, BoxError> {
        let origin = settings.origin.clone();
        let link = if let Some(tls) = &self.tls {
            let stream = Connector(Arc::clone(tls)).oneshot(origin).await?;
            Link::over(stream.into_inner(), settings).await?
        } else {
            let mut tcp = HttpConnector::new();
            tcp.set_nodelay(true);
            tcp.set_connect_timeout(Some(peer::CONNECT_TIMEOUT));
            Link::over(tcp.oneshot(origin).await?.into_inner(), settings).await?
        };
        Ok(Channel::of_link(link, self.token.clone()))
    }
}

impl fmt::Debug for Wire {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_secure() { "TLS" } else { "clear text" })
    }
}
