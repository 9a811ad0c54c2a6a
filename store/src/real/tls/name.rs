//! Names of hosts in URLs, and of users in certificates.

use std::net::IpAddr;

use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;

/// The tag of a DNS name among the alternative names (RFC 5280 §4.2.1.6).
const DNS_NAME: Tag = Tag(2);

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

/// Returns the common name of a certificate's subject, or `None` if it is missing or empty. As in Go, the last one counts.
pub(super) fn common_name(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let names = certificate.subject().iter_common_name();
    let name = names.filter_map(|name| name.as_str().ok()).last()?;
    (!name.is_empty()).then(|| name.to_owned())
}

/// Returns the alternative names of a certificate's subject, or `None` if it cannot be parsed.
pub(super) fn alternative_names(certificate: &[u8]) -> Option<AlternativeNames> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let extension = certificate.subject_alternative_name().ok()?;

    let mut names = AlternativeNames::default();
    for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::DNSName(host) => names.hosts.push((*host).to_owned()),
            // It must count, because a certificate without names is accepted from anywhere.
            GeneralName::Invalid(DNS_NAME, host) => names.hosts.push(String::from_utf8_lossy(host).into_owned()),
            GeneralName::IPAddress(bytes) => {
                let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
                names.addresses.extend(address.map(|address| address.to_canonical()));
            }
            _ => {}
        }
    }
    Some(names)
}
