//! [`TlsSettings`]: what an operator sets about TLS.
//!
//! Invariant: all three files are set, or none.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::files::{TlsError, TlsFiles};
use crate::tls::Asks;

/// TLS of a router or a server, on all of its ports and for the calls that it makes. Without the files it
/// speaks clear text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TlsSettings {
    /// The certificate of this process and what it needs of its chain, PEM. Routers and servers call each other
    /// with it, so it has to be good for servers and for clients.
    pub cert: Option<PathBuf>,
    /// Its private key, PEM.
    pub key: Option<PathBuf>,
    /// Who signs the certificates of routers, servers and clients, PEM.
    pub ca: Option<PathBuf>,
    /// Who calls the gRPC port must have a certificate that `ca` has signed. Off: those without one may read and
    /// write data, and nothing else. The Raft port always asks for one.
    pub client_certs: bool,
    /// Who calls the HTTP port must have one too: browsers, Prometheus, and probes, which those of Kubernetes cannot.
    pub http_client_certs: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self { cert: None, key: None, ca: None, client_certs: true, http_client_certs: false }
    }
}

impl TlsSettings {
    /// The files; `None`: clear text. Some without the others are refused.
    pub fn files(&self) -> Result<Option<TlsFiles>, TlsError> {
        match (&self.cert, &self.key, &self.ca) {
            (None, None, None) if !self.http_client_certs => Ok(None),
            (Some(cert), Some(key), Some(ca)) => {
                Ok(Some(TlsFiles::signed_by(ca).with_identity(cert, key)))
            }
            _ => Err(TlsError::Incomplete),
        }
    }

    /// Whom each [`Door`](crate::Door) asks for a certificate, in their order.
    pub(crate) fn doors(&self) -> [Asks; 3] {
        let of_clients = if self.client_certs { Asks::All } else { Asks::WhoHasOne };
        [of_clients, Asks::All, if self.http_client_certs { Asks::All } else { Asks::Nobody }]
    }

    /// Whether the ports are encrypted.
    pub fn is_set(&self) -> bool {
        self.cert.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_files_are_set_or_none() {
        let none = TlsSettings::default();
        assert!(none.client_certs && !none.is_set());
        assert_eq!(none.files().unwrap(), None);
        let file = |name: &str| Some(PathBuf::from(name));
        let all = TlsSettings { cert: file("c"), key: file("k"), ca: file("a"), ..none };
        assert_eq!(all.files().unwrap(), Some(TlsFiles::signed_by("a").with_identity("c", "k")));
        for some in [
            TlsSettings { cert: None, ..all.clone() },
            TlsSettings { key: None, ..all.clone() },
            TlsSettings { ca: None, ..all.clone() },
            TlsSettings { http_client_certs: true, ..TlsSettings::default() },
        ] {
            let error = some.files().unwrap_err().to_string();
            assert!(error.contains("cert, key and ca"), "{error}");
        }
    }
}
