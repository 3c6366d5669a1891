//! [`Authority`]: signs certificates, for those who have nobody else to do so.
//!
//! Invariants: what it signs goes with its own certificate, and is good for servers and for clients, and for the hosts
//! that are named; a key is made here and leaves only as the PEM that the caller asks for.

use chrono::{Datelike as _, TimeDelta, Utc};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use x509_parser::pem::Pem;

use crate::host::Host;

/// Whom its certificates are from.
const NAME: &str = "vmemkv CA";
/// How long its own certificate is good for.
const OWN_DAYS: i64 = 3650;

/// Signs certificates.
pub struct Authority {
    certificate: String,
    key: KeyPair,
}

/// A certificate and its key, PEM.
pub struct Issued {
    /// The certificate.
    pub cert: String,
    /// Its private key.
    pub key: String,
}

/// Why there is no certificate.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct AuthorityError(String);

impl From<rcgen::Error> for AuthorityError {
    fn from(error: rcgen::Error) -> Self {
        Self(error.to_string())
    }
}

impl Authority {
    /// A new one, which nobody trusts yet.
    pub fn create() -> Result<Self, AuthorityError> {
        let key = KeyPair::generate()?;
        let certificate = own()?.self_signed(&key)?.pem();
        Ok(Self { certificate, key })
    }

    /// One that was [created](Self::create) before, from its PEM, which may hold certificates of others too.
    /// Fails if none is that of the key: nobody would accept what it signs.
    pub fn from_pem(pem: &Issued) -> Result<Self, AuthorityError> {
        let key = KeyPair::from_pem(&pem.key)?;
        let certificates = Pem::iter_from_buffer(pem.cert.as_bytes()).map_while(Result::ok);
        let mut subjects = certificates.filter_map(|pem| subject_if_of(&key, &pem));
        match subjects.next() {
            Some(subject) if subject == format!("CN={NAME}") => {
                Ok(Self { certificate: pem.cert.clone(), key })
            }
            Some(subject) => Err(AuthorityError(format!(
                "vmemkv has not made the authority {subject:?}: sign with the tool that has"
            ))),
            None => Err(AuthorityError(
                "the authority's key does not go with its certificate: restore both".into(),
            )),
        }
    }

    /// Its own certificate, which others have to trust, and its key, which nobody else should have.
    pub fn to_pem(&self) -> Issued {
        Issued { cert: self.certificate.clone(), key: self.key.serialize_pem() }
    }

    /// A certificate for a process that is reached at these hosts (names or addresses; a client has none), for
    /// so many days from now.
    pub fn issue(&self, name: &str, hosts: &[Host], days: i64) -> Result<Issued, AuthorityError> {
        let hosts: Vec<_> = hosts.iter().map(Host::to_string).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        ends_after(&mut params, days)?;
        let key = KeyPair::generate()?;
        let issuer = Issuer::new(own()?, &self.key);
        let cert = params.signed_by(&key, &issuer)?.pem();
        Ok(Issued { cert, key: key.serialize_pem() })
    }
}

/// Whom a certificate names, if it is one of this key.
fn subject_if_of(key: &KeyPair, pem: &Pem) -> Option<String> {
    let certificate = pem.parse_x509().ok()?;
    let is_of_key = *certificate.public_key().subject_public_key.data == *key.public_key_raw();
    is_of_key.then(|| certificate.subject().to_string())
}

/// What its own certificate says.
fn own() -> Result<CertificateParams, AuthorityError> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, NAME);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    ends_after(&mut params, OWN_DAYS)?;
    Ok(params)
}

/// Good from long ago, so that clocks which differ a little do not matter, to the end of the last day.
fn ends_after(params: &mut CertificateParams, days: i64) -> Result<(), AuthorityError> {
    let end = TimeDelta::try_days(days.saturating_add(1))
        .and_then(|time| Utc::now().checked_add_signed(time));
    let end = end.ok_or_else(|| AuthorityError(format!("{days} days are too many")))?.date_naive();
    let (month, day) = (u8::try_from(end.month()), u8::try_from(end.day()));
    params.not_after = date_time_ymd(end.year(), month.unwrap_or(1), day.unwrap_or(1));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_signs_only_beside_the_certificate_that_was_made_with_it() {
        let (own, other) = (Authority::create().unwrap(), Authority::create().unwrap());
        let beside = |cert| Authority::from_pem(&Issued { cert, ..own.to_pem() });
        assert!(beside(other.to_pem().cert + &own.certificate).is_ok());

        let mut foreign = super::own().unwrap();
        foreign.distinguished_name.push(DnType::OrganizationName, "Example");
        for (cert, reason) in [
            (other.certificate, "does not go with"),
            (String::new(), "does not go with"),
            (foreign.self_signed(&own.key).unwrap().pem(), "O=Example"),
        ] {
            let error = beside(cert).err().unwrap().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
