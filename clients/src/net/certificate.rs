//! Verifies the certificates that OpenSSL accepts, but that rustls rejects under the rules of the web.
//!
//! PostgreSQL's manual has users create all three kinds: a self-signed authority that is also the server's certificate,
//! a certificate of version 1, and one that names its host only in its subject. Every signature and validity period is
//! checked. A chain with a constraint that is not implemented here is rejected.
//!
//! No library on our parser accepts the same certificates. `x509-validator` 0.3 lets any certificate of version 1 issue
//! others, ignores the key usage, and matches hosts differently from libpq. `pkix-path` and `certval` need a second parser.

use std::net::IpAddr;

use ring::digest;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use x509_parser::asn1_rs::{Oid, ToDer as _};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::oid_registry as oid;
use x509_parser::x509::{AlgorithmIdentifier, X509Version};

/// Maximum number of intermediate authorities, as in rustls.
const INTERMEDIATES_MAX: usize = 6;

/// The extensions that are checked here, and that may therefore be critical.
const UNDERSTOOD: [Oid<'static>; 4] = [
    oid::OID_X509_EXT_BASIC_CONSTRAINTS,
    oid::OID_X509_EXT_KEY_USAGE,
    oid::OID_X509_EXT_EXTENDED_KEY_USAGE,
    oid::OID_X509_EXT_SUBJECT_ALT_NAME,
];

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// A certificate of any version.
pub(super) struct Certificate<'a> {
    der: &'a [u8],
    parsed: X509Certificate<'a>,
}

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        match x509_parser::parse_x509_certificate(der) {
            Ok(([], parsed)) => Ok(Self { der, parsed }),
            _ => Err(CertificateError::BadEncoding),
        }
    }

    /// Returns true if rustls would reject it as a server's certificate, whoever has signed it.
    pub(crate) fn is_rejected_by_web_rules(&self) -> bool {
        self.parsed.version() != X509Version::V3 || self.parsed.is_ca()
    }

    pub(crate) fn is_own_issuer(&self) -> bool {
        self.is_named_as_issuer_of(self)
    }

    fn is_named_as_issuer_of(&self, subject: &Certificate<'_>) -> bool {
        self.parsed.subject().as_raw() == subject.parsed.issuer().as_raw()
    }

    /// Checks that it is a self-signed one of the `roots`, or that a chain of `intermediates` leads to one.
    pub(crate) fn verify_chain(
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
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if now < self.parsed.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > self.parsed.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }

        if self
            .parsed
            .iter_extensions()
            .any(|one| one.oid == oid::OID_X509_EXT_NAME_CONSTRAINTS || one.critical && !UNDERSTOOD.contains(&one.oid))
        {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        match self.parsed.extended_key_usage() {
            Ok(Some(purposes)) if !purposes.value.server_auth => Err(CertificateError::InvalidPurpose),
            Ok(_) => Ok(()),
            Err(_) => Err(CertificateError::BadEncoding),
        }
    }

    /// Returns true if it is an authority that may have `depth` intermediate ones below it.
    fn may_issue(&self, depth: usize, is_root: bool) -> bool {
        let usage = self.parsed.key_usage();
        let may_sign = usage.is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
        match self.parsed.basic_constraints() {
            Ok(Some(constraints)) => {
                let depth_max = constraints.value.path_len_constraint;
                may_sign && constraints.value.ca && depth_max.is_none_or(|max| depth <= max as usize)
            }
            // Version 1 has no extensions, so only the user's trust can make it an authority.
            Ok(None) => is_root && self.parsed.version() == X509Version::V1,
            Err(_) => false,
        }
    }

    fn has_issued(&self, subject: &Certificate<'_>, algorithms: &[Algorithm]) -> bool {
        let used = encoded_value(&subject.parsed.signature_algorithm);
        let algorithms = algorithms.iter().copied();
        let algorithms = algorithms.filter(|algorithm| Some(&*algorithm.signature_alg_id()) == used.as_deref());

        let message = subject.parsed.tbs_certificate.as_ref();
        self.is_named_as_issuer_of(subject)
            && self.has_signed(algorithms, message, &subject.parsed.signature_value.data)
    }

    /// Returns true if its key made a signature with one of the algorithms.
    pub(crate) fn has_signed(
        &self,
        algorithms: impl Iterator<Item = Algorithm>,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let key = self.parsed.public_key();
        let kind = encoded_value(&key.algorithm);
        let mut algorithms = algorithms.filter(|algorithm| Some(&*algorithm.public_key_alg_id()) == kind.as_deref());
        algorithms.any(|algorithm| {
            let verified = algorithm.verify_signature(&key.subject_public_key.data, message, signature);
            verified.is_ok()
        })
    }

    /// Returns true if it names a host. As in libpq, the subject counts only without an alternative name of that kind.
    pub(crate) fn matches_host(&self, host: &ServerName<'_>) -> bool {
        let Ok(alternatives) = self.parsed.subject_alternative_name() else {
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
        for alternative in alternatives.iter().flat_map(|all| &all.value.general_names) {
            match alternative {
                GeneralName::DNSName(name) if matches(name) => return true,
                GeneralName::IPAddress(own) if address.as_deref() == Some(*own) => return true,
                GeneralName::DNSName(_) => uses_subject &= address.is_some(),
                GeneralName::IPAddress(_) => uses_subject &= address.is_none(),
                _ => {}
            }
        }
        let common_name = self.parsed.subject().iter_common_name().next();
        uses_subject && common_name.is_some_and(|name| name.as_str().is_ok_and(matches))
    }

    /// Returns its hash for the channel binding `tls-server-end-point`, which uses the hash function of its signature.
    pub(crate) fn channel_binding_hash(&self) -> Option<Vec<u8>> {
        let function = match self.parsed.signature_algorithm.algorithm.to_id_string().as_str() {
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
fn encoded_value(identifier: &AlgorithmIdentifier<'_>) -> Option<Vec<u8>> {
    let mut bytes = identifier.algorithm.to_der_vec().ok()?;
    if let Some(parameters) = &identifier.parameters {
        bytes.extend(parameters.to_der_vec().ok()?);
    }
    Some(bytes)
}
