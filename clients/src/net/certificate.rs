//! Verifies the certificates that OpenSSL accepts, but that rustls rejects under the rules of the web.
//!
//! PostgreSQL's manual has users create all three kinds: a self-signed authority that is also the server's certificate,
//! a certificate of version 1, and one that names its host only in its subject. Every signature and validity period is
//! checked. A chain with a constraint that is not implemented here is rejected.

use std::net::IpAddr;

use ring::digest;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use x509_cert::certificate::{CertificateInner, Raw, TbsCertificateInner, Version};
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::{Decode, Encode as _, EncodeValue};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName};
use x509_cert::spki::ObjectIdentifier;

/// Maximum number of intermediate authorities, as in rustls.
const INTERMEDIATES_MAX: usize = 6;

const SERVER_AUTHENTICATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");

/// The extensions that are checked here, and that may therefore be critical.
const UNDERSTOOD: [ObjectIdentifier; 4] = [
    BasicConstraints::OID,
    KeyUsage::OID,
    ExtendedKeyUsage::OID,
    SubjectAltName::OID,
];

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// A certificate of any version.
pub(super) struct Certificate<'a> {
    der: &'a [u8],
    parsed: CertificateInner<Raw>,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        let parsed = CertificateInner::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
        Ok(Self { der, parsed })
    }

    fn tbs_certificate(&self) -> &TbsCertificateInner<Raw> {
        self.parsed.tbs_certificate()
    }

    fn extension<'s, T: Decode<'s> + AssociatedOid>(&'s self) -> Result<Option<T>, CertificateError> {
        let found = self.tbs_certificate().get_extension();
        Ok(found
            .map_err(|_| CertificateError::BadEncoding)?
            .map(|(_, value)| value))
    }

    /// Returns true if rustls would reject it as a server's certificate, whoever has signed it.
    pub fn is_rejected_by_web_rules(&self) -> bool {
        let is_authority = matches!(self.extension(), Ok(Some(BasicConstraints { ca: true, .. })));
        self.tbs_certificate().version() != Version::V3 || is_authority
    }

    pub fn is_own_issuer(&self) -> bool {
        self.tbs_certificate().subject() == self.tbs_certificate().issuer()
    }

    /// Checks that it is a self-signed one of the `roots`, or that a chain of `intermediates` leads to one.
    pub fn verify_chain(
        &self,
        intermediates: &[CertificateDer<'_>],
        roots: &[CertificateDer<'_>],
        now: UnixTime,
        algorithms: &[Algorithm],
    ) -> Result<(), CertificateError> {
        self.check_usable(now)?;
        if self.is_own_issuer() && roots.iter().any(|root| **root == *self.der) {
            return Ok(());
        }

        let roots = Vec::from_iter(roots.iter().filter_map(|der| Certificate::parse(der).ok()));
        let intermediates = intermediates.iter().take(INTERMEDIATES_MAX + 1);
        let intermediates = Vec::from_iter(intermediates.filter_map(|der| Certificate::parse(der).ok()));
        let mut subject: &Certificate<'_> = self;
        for depth in 0..=INTERMEDIATES_MAX {
            let is_issuer = |issuer: &Certificate<'_>, is_root| {
                issuer.may_issue(depth, is_root)
                    && issuer.check_usable(now).is_ok()
                    && issuer.has_issued(subject, algorithms)
            };
            if roots.iter().any(|root| is_issuer(root, true)) {
                return Ok(());
            }
            let issuer = intermediates.iter().find(|other| is_issuer(other, false));
            subject = issuer.ok_or(CertificateError::UnknownIssuer)?;
        }
        Err(CertificateError::UnknownIssuer)
    }

    /// Checks what every certificate of a server's chain must satisfy.
    fn check_usable(&self, now: UnixTime) -> Result<(), CertificateError> {
        let validity = self.tbs_certificate().validity();
        if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
            return Err(CertificateError::NotValidYet);
        }
        if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
            return Err(CertificateError::Expired);
        }

        let mut extensions = self.tbs_certificate().extensions().into_iter().flatten();
        if extensions
            .any(|one| one.extn_id == NameConstraints::OID || one.critical && !UNDERSTOOD.contains(&one.extn_id))
        {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        match self.extension()? {
            Some(ExtendedKeyUsage(purposes)) if !purposes.contains(&SERVER_AUTHENTICATION) => {
                Err(CertificateError::InvalidPurpose)
            }
            _ => Ok(()),
        }
    }

    /// Returns true if it is an authority that may have `depth` intermediate ones below it.
    fn may_issue(&self, depth: usize, is_root: bool) -> bool {
        let usage = self.extension::<KeyUsage>();
        let may_sign = usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.key_cert_sign()));
        match self.extension::<BasicConstraints>() {
            Ok(Some(constraints)) => {
                let has_room = constraints.path_len_constraint.is_none_or(|max| depth <= max.into());
                may_sign && constraints.ca && has_room
            }
            // Version 1 has no extensions, so only the user's trust can make it an authority.
            Ok(None) => is_root && self.tbs_certificate().version() == Version::V1,
            Err(_) => false,
        }
    }

    fn has_issued(&self, subject: &Certificate<'_>, algorithms: &[Algorithm]) -> bool {
        let Ok(message) = subject.tbs_certificate().to_der() else {
            return false;
        };
        let used = encoded_value(subject.parsed.signature_algorithm());
        let algorithms = algorithms.iter().copied();
        let algorithms = algorithms.filter(|algorithm| Some(&*algorithm.signature_alg_id()) == used.as_deref());

        self.tbs_certificate().subject() == subject.tbs_certificate().issuer()
            && self.has_signed(algorithms, &message, subject.parsed.signature().raw_bytes())
    }

    /// Returns true if its key made a signature with one of the algorithms.
    pub fn has_signed(&self, algorithms: impl Iterator<Item = Algorithm>, message: &[u8], signature: &[u8]) -> bool {
        let key = self.tbs_certificate().subject_public_key_info();
        let kind = encoded_value(&key.algorithm);
        let mut algorithms = algorithms.filter(|algorithm| Some(&*algorithm.public_key_alg_id()) == kind.as_deref());
        algorithms.any(|algorithm| {
            let verified = algorithm.verify_signature(key.subject_public_key.raw_bytes(), message, signature);
            verified.is_ok()
        })
    }

    /// Returns true if it names a host. As in libpq, the subject counts only without an alternative name of that kind.
    pub fn matches_host(&self, host: &ServerName<'_>) -> bool {
        let Ok(alternatives) = self.extension::<SubjectAltName>() else {
            return false;
        };
        let host = host.to_str();
        let address = host.parse::<IpAddr>().ok().map(|address| match address {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        });
        let matches = |pattern: &str| match pattern.strip_prefix("*.").filter(|_| address.is_none()) {
            Some(domain) => host
                .split_once('.')
                .is_some_and(|(_, own)| own.eq_ignore_ascii_case(domain)),
            None => host.eq_ignore_ascii_case(pattern),
        };

        let mut uses_subject = true;
        for alternative in alternatives.iter().flat_map(|all| &all.0) {
            match alternative {
                GeneralName::DnsName(name) if matches(name.as_str()) => return true,
                GeneralName::IpAddress(own) if address.as_deref() == Some(own.as_bytes()) => return true,
                GeneralName::DnsName(_) => uses_subject &= address.is_some(),
                GeneralName::IpAddress(_) => uses_subject &= address.is_none(),
                _ => {}
            }
        }
        let common_name = self.tbs_certificate().subject().common_name().ok().flatten();
        uses_subject && common_name.is_some_and(|name| matches(&name.value()))
    }

    /// Returns its hash for the channel binding `tls-server-end-point`, which uses the hash function of its signature.
    pub fn channel_binding_hash(&self) -> Option<Vec<u8>> {
        let function = match self.parsed.signature_algorithm().oid.to_string().as_str() {
            // RSA with MD5, SHA-1 and SHA-256, and ECDSA with the last two.
            "1.2.840.113549.1.1.4" | "1.2.840.113549.1.1.5" | "1.2.840.113549.1.1.11" => &digest::SHA256,
            "1.2.840.10045.4.1" | "1.2.840.10045.4.3.2" => &digest::SHA256,
            "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" => &digest::SHA384,
            "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" => &digest::SHA512,
            _ => return None,
        };
        Some(digest::digest(function, self.der).as_ref().to_vec())
    }
}

/// Returns the encoding without its tag and length, in which rustls identifies algorithms.
fn encoded_value(value: &impl EncodeValue) -> Option<Vec<u8>> {
    let mut bytes = vec![0; value.value_len().ok()?.try_into().ok()?];
    value
        .encode_value(&mut x509_cert::der::SliceWriter::new(&mut bytes))
        .ok()?;
    Some(bytes)
}
