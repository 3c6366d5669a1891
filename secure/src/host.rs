//! [`Host`]: a name or an address that a certificate is good for.
//!
//! Invariants: a caller can ask for it; two ways to write the same host are equal.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use tokio_rustls::rustls::pki_types::DnsName;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

/// An IP address, a DNS name, or `*.` and a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host(String);

impl Host {
    /// Those of the first certificate in `pem`; `None` if there is no certificate.
    pub fn of_certificate(pem: &[u8]) -> Option<Vec<Self>> {
        let (_, pem) = parse_x509_pem(pem).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let names = certificate.subject_alternative_name().ok()?;
        Some(names.iter().flat_map(|all| &all.value.general_names).filter_map(Self::of).collect())
    }

    fn of(name: &GeneralName<'_>) -> Option<Self> {
        match *name {
            GeneralName::DNSName(name) => name.parse().ok(),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
                Some(Self(address.ok()?.to_string()))
            }
            _ => None,
        }
    }
}

impl FromStr for Host {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(Self(address.to_string()));
        }
        // A caller may end a name with a dot, a certificate may not.
        DnsName::try_from(text.strip_prefix("*.").unwrap_or(text))
            .map(|_| Self(text.trim_end_matches('.').to_ascii_lowercase()))
            .map_err(|_| "give a name or an address without a port, and spaces between several")
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority::Authority;

    #[test]
    fn what_no_caller_can_ask_for_is_refused() {
        for wrong in ["", "localhost:7400", "a,b", "https://a", "[::1]", "a.*.b", "*", "10.0.0.256"]
        {
            assert!(wrong.parse::<Host>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn hosts_are_read_back_from_a_certificate() {
        let hosts =
            ["A.org.", "*.b.svc", "10.0.0.7", "0:0::1"].map(|host| host.parse::<Host>().unwrap());
        assert_eq!(hosts.each_ref().map(Host::to_string), ["a.org", "*.b.svc", "10.0.0.7", "::1"]);
        for hosts in [&hosts[..], &[]] {
            let issued = Authority::create().unwrap().issue("name", hosts, 1).unwrap();
            assert_eq!(Host::of_certificate(issued.cert.as_bytes()).unwrap(), hosts);
            assert_eq!(Host::of_certificate(issued.key.as_bytes()), None);
        }
    }
}
