//! Names of hosts in URLs, and of users in certificates.

use std::net::IpAddr;

use yasna::models::ObjectIdentifier;
use yasna::tags::{TAG_IA5STRING, TAG_PRINTABLESTRING, TAG_UTF8STRING};
use yasna::{ASN1Result, BERReaderSeq, Tag};

/// The attribute `commonName` (X.520).
const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];

/// The extension `subjectAltName` (RFC 5280 §4.2.1.6).
const ALTERNATIVE_NAMES: [u64; 4] = [2, 5, 29, 17];

/// The IP addresses and DNS names that a certificate is valid for.
#[derive(Debug, Default)]
pub(super) struct AlternativeNames {
    pub addresses: Vec<IpAddr>,
    pub hosts: Vec<String>,
}

/// Returns the host of `SCHEME://HOST:PORT`; an IPv6 address has no brackets.
pub(super) fn host_of(url: &str) -> Option<String> {
    let (_, rest) = url.split_once("://")?;
    let (host, _) = rest.trim_end_matches('/').rsplit_once(':')?;
    Some(host.trim_start_matches('[').trim_end_matches(']').to_owned())
}

/// Returns the common name of a certificate's subject (RFC 5280 §4.1), or `None` if it is missing or empty.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    read_body(certificate, subjects_name)
        .flatten()
        .filter(|name| !name.is_empty())
}

/// Returns the alternative names of a certificate's subject, or `None` if it cannot be parsed.
pub(super) fn alternative_names(certificate: &[u8]) -> Option<AlternativeNames> {
    read_body(certificate, |parts| {
        let mut names = AlternativeNames::default();
        while let Some(part) = parts.read_optional(|part| part.read_tagged_der())? {
            if part.tag() == Tag::context(3) {
                yasna::parse_der(part.value(), |extensions| {
                    extensions
                        .read_sequence_of(|extension| extension.read_sequence(|parts| add_names(parts, &mut names)))
                })?;
            }
        }
        Ok(names)
    })
}

/// Reads an extension, and adds its names if it has any.
fn add_names(extension: &mut BERReaderSeq<'_, '_>, names: &mut AlternativeNames) -> ASN1Result<()> {
    let kind = extension.next().read_oid()?;
    extension.read_optional(|critical| critical.read_bool())?;
    let value = extension.next().read_bytes()?;
    if kind != ObjectIdentifier::from_slice(&ALTERNATIVE_NAMES) {
        return Ok(());
    }
    for name in yasna::parse_der(&value, |all| all.collect_sequence_of(|name| name.read_tagged_der()))? {
        if name.tag() == Tag::context(2) {
            names.hosts.push(String::from_utf8_lossy(name.value()).into_owned());
        } else if name.tag() == Tag::context(7) {
            let address = <[u8; 4]>::try_from(name.value()).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(name.value()).map(IpAddr::from));
            names.addresses.extend(address.map(|address| address.to_canonical()));
        }
    }
    Ok(())
}

/// Reads the signed part of a certificate.
fn read_body<T>(certificate: &[u8], read: impl FnOnce(&mut BERReaderSeq<'_, '_>) -> ASN1Result<T>) -> Option<T> {
    let result = yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|parts| {
            let result = parts.next().read_sequence(read)?;
            // Algorithm and signature.
            parts.next().read_der()?;
            parts.next().read_der()?;
            Ok(result)
        })
    });
    result.ok()
}

fn subjects_name(parts: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Option<String>> {
    parts.read_optional(|version| version.read_tagged(Tag::context(0), |version| version.read_i64()))?;
    // Serial number, algorithm, issuer, validity.
    for _ in 0..4 {
        parts.next().read_der()?;
    }
    let mut name = None;
    parts.next().read_sequence_of(|attributes| {
        attributes.read_set_of(|attribute| {
            attribute.read_sequence(|parts| {
                let kind = parts.next().read_oid()?;
                let value = parts.next().read_tagged_der()?;
                let is_text = [TAG_UTF8STRING, TAG_PRINTABLESTRING, TAG_IA5STRING].contains(&value.tag());
                if is_text && kind == ObjectIdentifier::from_slice(&COMMON_NAME) {
                    name = String::from_utf8(value.value().to_vec()).ok();
                }
                Ok(())
            })
        })
    })?;
    // Key and extensions.
    while parts.read_optional(|rest| rest.read_tagged_der())?.is_some() {}
    Ok(name)
}
