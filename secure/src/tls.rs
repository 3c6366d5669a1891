//! [`Tls`]: certificates in force, and the watch over their files.
//!
//! Invariants: a certificate of a process went with its key and the authorities when it came into force; a connection that is made uses
//! what is in force then, and shows its certificate anew: none is resumed, so whoever is trusted no more
//! stays until its connection ends, and no longer.

use std::net::Ipv4Addr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio_rustls::rustls::client::{
    Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use tokio_rustls::rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, RootCertStore, ServerConfig};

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
    /// By [`Door`]; a client has none.
    doors: Option<[Asks; 3]>,
    in_force: ArcSwap<InForce>,
    read: Mutex<Pems>,
}

/// What connections are made with.
struct InForce {
    client: Arc<ClientConfig>,
    /// By [`Door`]; a client has none.
    server: Option<[Arc<ServerConfig>; 3]>,
    #[cfg(feature = "http")]
    expiry: Expiry,
}

impl Tls {
    /// Reads the files, and looks at them again as long as somebody holds this; call it within a runtime.
    pub(crate) fn open(files: TlsFiles, doors: Option<[Asks; 3]>) -> Result<Arc<Self>, TlsError> {
        let pems = files.read()?;
        let in_force = InForce::checked(&files, &pems, doors)?;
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

    /// Puts all files into force; whether they differ from what was `read`.
    fn renew(&self, read: &mut Pems) -> Result<bool, TlsError> {
        let pems = self.files.read()?;
        if *read == pems {
            return Ok(false);
        }
        self.in_force.store(Arc::new(InForce::checked(&self.files, &pems, self.doors)?));
        *read = pems;
        Ok(true)
    }
}

impl Reread for Tls {
    type Error = TlsError;
    const WHAT: &'static str = "certificates";

    fn look(&self) -> Result<bool, TlsError> {
        #[cfg(feature = "http")]
        self.in_force.load().expiry.remind();
        let mut read = self.read.lock();
        self.renew(&mut read).or_else(|error| {
            // An authority that was taken out is trusted no more, whatever is wrong with the certificate.
            let pems = self.files.read_ca(&read)?;
            if *read == pems {
                return Err(error);
            }
            self.in_force.store(Arc::new(InForce::new(&self.files, &pems, self.doors)?));
            *read = pems;
            tracing::warn!(%error, "the new ca is in force, with the old certificate");
            Ok(false)
        })
    }
}

impl InForce {
    fn checked(files: &TlsFiles, pems: &Pems, doors: Option<[Asks; 3]>) -> Result<Self, TlsError> {
        let in_force = Self::new(files, pems, doors)?;
        if doors.is_some() {
            check_own(files, pems)?;
        }
        Ok(in_force)
    }

    fn new(files: &TlsFiles, pems: &Pems, doors: Option<[Asks; 3]>) -> Result<Self, TlsError> {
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
        let server = match doors {
            Some([clients, peers, http]) => {
                let door = |asks, protocol: &[u8]| {
                    server(files, pems, &provider, &roots, asks, protocol).map(Arc::new)
                };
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

/// Refuses a certificate of this process that its peers, who trust the same authorities, would refuse at any time.
fn check_own(files: &TlsFiles, pems: &Pems) -> Result<(), TlsError> {
    let (chain, _) = files.identity(pems)?.ok_or(TlsError::Incomplete)?;
    let (own, chain) = chain.split_first().ok_or(TlsError::Incomplete)?;
    let (provider, roots) = (ring::default_provider(), Arc::new(files.roots(pems)?));
    let algorithms = provider.signature_verification_algorithms.all;
    let peer = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::new(provider));
    let peer = peer.build().map_err(|error| files.of_ca(&error))?;
    let verify_at = |time| {
        peer.verify_client_cert(own, chain, time)?;
        verify_server_cert_signed_by_trust_anchor(&own.try_into()?, &roots, chain, time, algorithms)
    };
    let verified = match verify_at(UnixTime::now()) {
        // This machine's clock may be what is wrong, and the end of a certificate has reminders of its own.
        Err(rustls::Error::InvalidCertificate(
            CertificateError::ExpiredContext { not_after: good, .. }
            | CertificateError::NotValidYetContext { not_before: good, .. },
        )) => verify_at(good),
        verified => verified,
    };
    verified.map_err(|error| files.of_trust(&error))?;
    if names_no_host(own) { Err(files.of_no_host()) } else { Ok(()) }
}

/// rustls tells the hosts of a certificate only to somebody who asks for another one.
fn names_no_host(certificate: &CertificateDer<'_>) -> bool {
    let nobody = Ipv4Addr::UNSPECIFIED.into();
    match certificate.try_into().and_then(|parsed| verify_server_name(&parsed, &nobody)) {
        Err(rustls::Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            presented,
            ..
        })) => presented.is_empty(),
        _ => false,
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
