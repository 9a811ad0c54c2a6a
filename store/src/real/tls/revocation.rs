//! Certificate revocation lists.
//!
//! A list revokes a certificate wherever it appears: as the other side's own, in its chain, or among the trusted
//! authorities. rustls never checks the last of these. As in etcd, the file is trusted like the rest of the
//! configuration, so the signature and the dates of a list are ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use x509_parser::certificate::X509Certificate;
use x509_parser::num_bigint::BigUint;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

use super::files::{self, TlsError};

/// The serial numbers of revoked certificates, by the name of their issuer.
#[derive(Clone, Debug, Default)]
pub(super) struct Revocations(BTreeMap<String, BTreeSet<BigUint>>);

impl Revocations {
    /// Reads all lists in a file.
    pub(crate) fn read(path: &Path) -> Result<Self, TlsError> {
        let why = "it must hold only complete certificate revocation lists, in PEM or DER; replace it";
        Self::parse(&files::read(path)?).ok_or_else(|| files::unusable_file_error(path, &why))
    }

    /// Parses one or more lists. PEM libraries skip whatever they do not recognize, which could be a list.
    pub(crate) fn parse(mut rest: &[u8]) -> Option<Self> {
        let mut revocations = Self::default();
        while !rest.is_empty() {
            rest = if let Some(section) = rest.strip_prefix(b"-----BEGIN ") {
                revocations.add_pem(section)?
            } else if let Some(after) = revocations.add_der(rest) {
                after
            } else if rest.starts_with(b"END X509 CRL") || rest[0].is_ascii_control() && !rest[0].is_ascii_whitespace()
            {
                return None;
            } else {
                // Text between lists, as from `openssl crl -text`.
                &rest[1..]
            };
        }
        (!revocations.0.is_empty()).then_some(revocations)
    }

    /// Adds a section that begins at its label, and returns what follows it.
    fn add_pem<'a>(&mut self, section: &'a [u8]) -> Option<&'a [u8]> {
        let until_dashes = |text: &'a [u8]| {
            let (before, after) = text.split_at(text.iter().position(|byte| *byte == b'-')?);
            Some((before, after.strip_prefix(b"-----")?))
        };
        let (label, rest) = until_dashes(section)?;
        let (body, rest) = until_dashes(rest)?;
        let rest = rest
            .strip_prefix(b"END ")?
            .strip_prefix(label)?
            .strip_prefix(b"-----")?;
        if label == b"CERTIFICATE" {
            return Some(rest);
        }

        let body: Vec<u8> = body
            .iter()
            .copied()
            .filter(|byte| !byte.is_ascii_whitespace())
            .collect();
        self.add_der(&BASE64.decode(body).ok()?)?.is_empty().then_some(rest)
    }

    /// Adds the list at the start of `der`, and returns what follows it.
    fn add_der<'a>(&mut self, der: &'a [u8]) -> Option<&'a [u8]> {
        let (rest, list) = parse_x509_crl(der).ok()?;
        let serials = self.0.entry(list.issuer().to_string()).or_default();
        serials.extend(list.iter_revoked_certificates().map(|revoked| revoked.serial().clone()));
        Some(rest)
    }

    /// Rejects a certificate if it is revoked, or if any that came with it is.
    pub(crate) fn check(&self, shown: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        for der in chain.iter().chain([shown]) {
            let (_, certificate) = parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
            if self.contains(&certificate) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }

    /// Returns the authorities that are neither revoked nor below a revoked one.
    pub(crate) fn remaining(&self, authorities: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
        if self.0.is_empty() {
            return authorities.to_vec();
        }

        let parsed = authorities
            .iter()
            .filter_map(|der| Some((der, parse_x509_certificate(der).ok()?.1)));
        let (mut revoked, mut remaining): (Vec<_>, Vec<_>) =
            parsed.partition(|(_, authority)| self.contains(authority));
        while let Some((_, parent)) = revoked.pop() {
            // An authority that was reissued under the same name still vouches for those below it.
            if remaining.iter().all(|(_, other)| other.subject() != parent.subject()) {
                revoked.extend(remaining.extract_if(.., |(_, child)| child.issuer() == parent.subject()));
            }
        }
        remaining.into_iter().map(|(der, _)| der.clone()).collect()
    }

    fn contains(&self, certificate: &X509Certificate<'_>) -> bool {
        let serials = self.0.get(&certificate.issuer().to_string());
        serials.is_some_and(|serials| serials.contains(&certificate.serial))
    }
}
