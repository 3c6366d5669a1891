//! [`TlsFiles`]: certificates and keys on the disk, and what is in them.
//!
//! Invariants: an error names the file and what is wrong with it; a key is never shown.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{self, RootCertStore};

/// Files of certificates, PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    ca: PathBuf,
    /// Certificate and key.
    identity: Option<(PathBuf, PathBuf)>,
}

/// Why TLS cannot be spoken.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// Only some of the files are set.
    #[error("set all of cert, key and ca, or none of them")]
    Incomplete,
    /// A file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file has not got what it should.
    #[error("{}: {reason}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
}

impl TlsFiles {
    /// Trusts those whose certificates are signed by one in this file.
    pub fn signed_by(ca: impl Into<PathBuf>) -> Self {
        Self { ca: ca.into(), identity: None }
    }

    /// Shows this certificate to the other side.
    #[must_use]
    pub fn with_identity(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity = Some((cert.into(), key.into()));
        self
    }

    /// Reads them.
    pub(crate) fn read(&self) -> Result<Pems, TlsError> {
        let identity = match &self.identity {
            Some((cert, key)) => Some((read(cert)?, read(key)?)),
            None => None,
        };
        Ok(Pems { ca: read(&self.ca)?, identity })
    }

    /// Reads the authorities alone; certificate and key are those of `before`.
    pub(crate) fn read_ca(&self, before: &Pems) -> Result<Pems, TlsError> {
        Ok(Pems { ca: read(&self.ca)?, identity: before.identity.clone() })
    }

    /// Who is trusted.
    pub(crate) fn roots(&self, pems: &Pems) -> Result<RootCertStore, TlsError> {
        let mut roots = RootCertStore::empty();
        for cert in certificates(&self.ca, &pems.ca)? {
            roots.add(cert).map_err(|error| content(&self.ca, &error))?;
        }
        Ok(roots)
    }

    /// The certificate that is shown, with its chain, and its key.
    pub(crate) fn identity(&self, pems: &Pems) -> Result<Option<Identity>, TlsError> {
        let (Some((cert, key)), Some((cert_pem, key_pem))) = (&self.identity, &pems.identity)
        else {
            return Ok(None);
        };
        let chain = certificates(cert, cert_pem)?;
        let secret = PrivateKeyDer::from_pem_slice(key_pem)
            .map_err(|_| content(key, &"there is no private key in PEM in it"))?;
        Ok(Some((chain, secret)))
    }

    /// An error of what was made of certificate and key together.
    pub(crate) fn of_identity(&self, error: &rustls::Error) -> TlsError {
        let (cert, key) = self.identity.clone().unwrap_or_default();
        content(&cert, &format!("it does not go with {}: {error}", key.display()))
    }

    /// An error of the certificate, as those see it who trust the same.
    pub(crate) fn of_trust(&self, error: &rustls::Error) -> TlsError {
        let (cert, _) = self.identity.clone().unwrap_or_default();
        let ca = self.ca.display();
        let needs =
            format!("it must be signed by {ca}, for servers and clients, and have its chain");
        content(&cert, &format!("{needs} ({error})"))
    }

    /// The error of a certificate that is good for a client only.
    pub(crate) fn of_no_host(&self) -> TlsError {
        let (cert, _) = self.identity.clone().unwrap_or_default();
        let needs = "it names no host (subject alternative name), so no caller would accept it: \
                     make one with `vmemkv cert NAME HOST..`";
        content(&cert, &needs)
    }

    /// An error of who is trusted.
    pub(crate) fn of_ca(&self, error: &dyn fmt::Display) -> TlsError {
        content(&self.ca, error)
    }
}

/// A chain of certificates and a key.
pub(crate) type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// What the files hold.
#[derive(PartialEq, Eq)]
pub(crate) struct Pems {
    ca: Vec<u8>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let certificates = certificates.map_err(|error| content(path, &error))?;
    if certificates.is_empty() {
        return Err(content(path, &"there is no certificate in PEM in it"));
    }
    Ok(certificates)
}

fn content(path: &Path, reason: &dyn fmt::Display) -> TlsError {
    TlsError::Content { path: path.to_owned(), reason: reason.to_string() }
}
