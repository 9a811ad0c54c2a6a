//! Restrictions on TLS connections, beyond the validity of certificates.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::version::{TLS12, TLS13};
use rustls::{CertificateError, Error, SupportedProtocolVersion, client::verify_server_name};

use super::files::TlsError;
use super::name::common_name;
use super::provider;

/// Supported versions, the newest first.
static VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS13, &TLS12];

/// Restrictions with the meaning of etcd's flags; without any, everything is allowed that rustls considers safe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsLimits {
    /// Names of cipher suites of TLS 1.2. Those of TLS 1.3 cannot be chosen, as in Go.
    pub cipher_suites: Vec<String>,
    /// True if TLS 1.2 is not allowed.
    pub only_tls13: bool,
    /// If not empty, certificates with one of these common names are allowed.
    pub allowed_names: Vec<String>,
    /// If not empty, certificates that are valid for one of these hosts are allowed.
    pub allowed_hosts: Vec<String>,
}

/// Settings for all TLS connections of a member.
#[derive(Clone, Copy, Debug, Default)]
pub struct TlsPolicy {
    /// True if TLS 1.3 is not allowed.
    pub only_tls12: bool,
    /// True if a member may connect from an address that its certificate does not name.
    pub skips_address_check: bool,
}

impl TlsLimits {
    pub(super) fn versions(&self, policy: TlsPolicy) -> &'static [&'static SupportedProtocolVersion] {
        &VERSIONS[usize::from(policy.only_tls12)..if self.only_tls13 { 1 } else { 2 }]
    }

    /// Returns the cryptography to use. Unknown names of cipher suites are ignored, as long as one is known.
    pub(super) fn provider(&self) -> Result<Arc<CryptoProvider>, TlsError> {
        let all = provider();
        if self.cipher_suites.is_empty() {
            return Ok(all);
        }
        let mut provider = (*all).clone();
        let is_new = |version: &SupportedProtocolVersion| version.version == TLS13.version;
        let name = |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite());
        let (fixed, free): (Vec<_>, Vec<_>) = provider.cipher_suites.iter().partition(|suite| is_new(suite.version()));
        let chosen: Vec<_> = free
            .iter()
            .filter(|suite| self.is_suite_enabled(&name(suite)))
            .collect();
        if chosen.is_empty() {
            let known = free.iter().map(name).collect::<Vec<_>>().join(", ");
            return Err(TlsError::CipherSuites { known });
        }
        provider.cipher_suites = fixed.into_iter().chain(chosen.into_iter().copied()).collect();
        Ok(Arc::new(provider))
    }

    /// Returns true if a suite is chosen; Go has shorter names for those with ChaCha20.
    fn is_suite_enabled(&self, suite: &str) -> bool {
        let short = suite.strip_suffix("_SHA256").filter(|name| name.ends_with("POLY1305"));
        let mut chosen = self.cipher_suites.iter();
        chosen.any(|name| name == suite || Some(name.as_str()) == short)
    }

    /// Refuses a certificate whose names are not allowed.
    pub(super) fn check_allowed_names(&self, certificate: Option<&CertificateDer<'_>>) -> Result<(), Error> {
        if self.allowed_names.is_empty() && self.allowed_hosts.is_empty() {
            return Ok(());
        }
        let certificate = certificate.ok_or(Error::NoCertificatesPresented)?;
        let name = common_name(certificate);
        let parsed = ParsedCertificate::try_from(certificate)?;
        let is_for = |host: &String| {
            let host = ServerName::try_from(host.as_str());
            host.is_ok_and(|host| verify_server_name(&parsed, &host).is_ok())
        };
        if name.is_some_and(|name| self.allowed_names.contains(&name)) || self.allowed_hosts.iter().any(is_for) {
            return Ok(());
        }
        Err(Error::InvalidCertificate(
            CertificateError::ApplicationVerificationFailure,
        ))
    }
}
