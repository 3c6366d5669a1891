//! [`Tls`]: certificates in force, and the watch over their files.
//!
//! Invariants: what is in force was whole and consistent when it was read; a connection that is made uses
//! what is in force then, and shows its certificate anew: none is resumed, so whoever is trusted no more
//! stays until its connection ends, and no longer.

use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, ServerConfig};

#[cfg(feature = "http")]
use crate::expiry::Expiry;
use crate::files::{Pems, TlsError, TlsFiles};
use crate::reread::{self, Reread};
use crate::wire::Door;

/// What gRPC is called in the greeting, and what HTTP is.
const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// TLS with the certificates of some files.
pub(crate) struct Tls {
    files: TlsFiles,
    /// By [`Door`].
    doors: [Asks; 3],
    in_force: ArcSwap<InForce>,
    read: Mutex<Pems>,
}

/// What connections are made with.
struct InForce {
    client: Arc<ClientConfig>,
    /// By [`Door`]; none without a certificate to show.
    server: Option<[Arc<ServerConfig>; 3]>,
    #[cfg(feature = "http")]
    expiry: Expiry,
}

impl Tls {
    /// Reads the files, and looks at them again as long as somebody holds this; call it within a runtime.
    pub(crate) fn open(files: TlsFiles, doors: [Asks; 3]) -> Result<Arc<Self>, TlsError> {
        let pems = files.read()?;
        let in_force = InForce::new(&files, &pems, doors)?;
        let tls = Arc::new(Self {
            files,
            doors,
            in_force: ArcSwap::from_pointee(in_force),
            read: Mutex::new(pems),
        });
        reread::watch(&tls);
        Ok(tls)
    }

    /// What a connection that we make is made with.
    pub(crate) fn client(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.in_force.load().client)
    }

    /// What a connection that we accept is made with; `None`: there is no certificate to show.
    pub(crate) fn server(&self, door: Door) -> Option<Arc<ServerConfig>> {
        let in_force = self.in_force.load();
        in_force.server.as_ref().map(|doors| Arc::clone(&doors[door as usize]))
    }

    /// How long the certificate that it shows is good for, seconds.
    #[cfg(feature = "http")]
    pub(crate) fn seconds_left(&self) -> Option<u64> {
        self.in_force.load().expiry.seconds_left()
    }
}

impl Reread for Tls {
    type Error = TlsError;
    const WHAT: &'static str = "certificates";

    fn look(&self) -> Result<bool, TlsError> {
        #[cfg(feature = "http")]
        self.in_force.load().expiry.remind();
        let pems = self.files.read()?;
        let mut read = self.read.lock();
        if *read == pems {
            return Ok(false);
        }
        self.in_force.store(Arc::new(InForce::new(&self.files, &pems, self.doors)?));
        *read = pems;
        Ok(true)
    }
}

impl InForce {
    fn new(files: &TlsFiles, pems: &Pems, doors: [Asks; 3]) -> Result<Self, TlsError> {
        let provider = Arc::new(ring::default_provider());
        let roots = Arc::new(files.roots(pems)?);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| files.of_ca(&error))?
            .with_root_certificates(Arc::clone(&roots));
        let identity = files.identity(pems)?;
        let mut client = match &identity {
            Some((chain, key)) => builder
                .with_client_auth_cert(chain.clone(), key.clone_key())
                .map_err(|error| files.of_identity(&error))?,
            None => builder.with_no_client_auth(),
        };
        client.alpn_protocols.push(HTTP2.to_vec());
        client.resumption = Resumption::disabled();
        let server = match &identity {
            Some(_) => {
                let door = |asks, protocol: &[u8]| {
                    server(files, pems, &provider, &roots, asks, protocol).map(Arc::new)
                };
                let [clients, peers, http] = doors;
                Some([door(clients, HTTP2)?, door(peers, HTTP2)?, door(http, HTTP1)?])
            }
            None => None,
        };
        Ok(Self {
            client: Arc::new(client),
            server,
            #[cfg(feature = "http")]
            expiry: Expiry::of(identity.as_ref().map_or(&[][..], |(chain, _)| chain.as_slice())),
        })
    }
}

/// Whom a door asks for a certificate.
#[derive(Clone, Copy)]
pub(crate) enum Asks {
    All,
    /// Others are let in too.
    WhoHasOne,
    Nobody,
}

/// Accepts connections; certificates that are shown must be signed by one of `roots`.
fn server(
    files: &TlsFiles,
    pems: &Pems,
    provider: &Arc<CryptoProvider>,
    roots: &Arc<RootCertStore>,
    asks: Asks,
    protocol: &[u8],
) -> Result<ServerConfig, TlsError> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_safe_default_protocol_versions()
        .map_err(|error| files.of_ca(&error))?;
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
    let verifier = match asks {
        Asks::All => Some(verifier),
        Asks::WhoHasOne => Some(verifier.allow_unauthenticated()),
        Asks::Nobody => None,
    };
    let builder = match verifier {
        Some(verifier) => {
            let verifier = verifier.build().map_err(|error| files.of_ca(&error))?;
            builder.with_client_cert_verifier(verifier)
        }
        None => builder.with_no_client_auth(),
    };
    let (chain, key) = files.identity(pems)?.ok_or(TlsError::Incomplete)?;
    let mut config =
        builder.with_single_cert(chain, key).map_err(|error| files.of_identity(&error))?;
    config.alpn_protocols.push(protocol.to_vec());
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}
