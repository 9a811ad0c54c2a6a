//! Checks that a member connects from an address that its certificate names.
//!
//! The address must be one of the certificate's IP addresses, or belong to one of its DNS names by a forward or a
//! reverse lookup. A certificate without either kind of name is accepted from anywhere.
//!
//! Source: etcd, `checkCertSAN` in `client/pkg/transport/listener_tls.go`.

use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};

use tokio::task::spawn_blocking;

use super::name::{AlternativeNames, alternative_names};

/// Rejects a certificate that does not name the address.
pub(super) async fn verify_peer_address(certificate: &[u8], from: IpAddr) -> io::Result<()> {
    let names = alternative_names(certificate);
    let AlternativeNames { addresses, hosts } =
        names.ok_or_else(|| io::Error::other("the names in its certificate cannot be read"))?;
    let from = from.to_canonical();
    if addresses.contains(&from) || addresses.is_empty() && hosts.is_empty() {
        return Ok(());
    }
    let all: Vec<String> = addresses.iter().map(IpAddr::to_string).chain(hosts.clone()).collect();
    let reverse = |address| dns_lookup::lookup_addr(&address).ok();
    if spawn_blocking(move || address_matches_hosts(&hosts, from, resolve_host, reverse)).await? {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "its certificate is for {all:?}, not for {from}; add that address to the certificate, or start this member with \
         --peer-skip-client-san-verification"
    )))
}

fn resolve_host(host: &str) -> Vec<IpAddr> {
    let addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    addresses.map(|address| address.ip()).collect()
}

/// Returns true if an address belongs to one of the hosts, which may begin with `*.`.
fn address_matches_hosts(
    hosts: &[String],
    address: IpAddr,
    forward: impl Fn(&str) -> Vec<IpAddr>,
    reverse: impl Fn(IpAddr) -> Option<String>,
) -> bool {
    let mut plain = hosts.iter().filter(|host| !host.starts_with("*."));
    if plain.any(|host| forward(host).contains(&address)) {
        return true;
    }
    let Some(name) = (!hosts.is_empty()).then(|| reverse(address)).flatten() else {
        return false;
    };
    let name = name.trim_end_matches('.');
    hosts.iter().any(|host| match host.strip_prefix('*') {
        Some(suffix) if suffix.starts_with('.') => name.ends_with(suffix),
        _ => name == host,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_matches_name_by_forward_or_reverse_lookup() {
        let address = IpAddr::from([127, 0, 0, 2]);
        let forward = |host: &str| Vec::from_iter((host == "forward.test").then_some(address));
        let reverse = |_| Some("n1.store.test.".to_owned());
        for (host, expected) in [
            ("forward.test", true),
            ("n1.store.test", true),
            ("*.store.test", true),
            ("n2.store.test", false),
            ("*.tore.test", false),
            ("*", false),
        ] {
            assert_eq!(
                address_matches_hosts(&[host.to_owned()], address, forward, reverse),
                expected,
                "{host}"
            );
        }
    }

    #[tokio::test]
    async fn certificate_ip_sans_must_match_peer_address() {
        let certificate = |names: &[&str]| {
            let names: Vec<String> = names.iter().map(|&name| name.to_owned()).collect();
            rcgen::generate_simple_self_signed(names).expect("signed").cert
        };
        let named = certificate(&["127.0.0.2", "::1"]);
        for from in ["127.0.0.2", "::ffff:127.0.0.2", "::1"] {
            verify_peer_address(named.der(), from.parse().expect("an address"))
                .await
                .expect(from);
        }
        let other = IpAddr::from([127, 0, 0, 3]);
        let error = verify_peer_address(named.der(), other)
            .await
            .expect_err("another address");
        assert!(error.to_string().contains("not for 127.0.0.3"), "{error}");
        verify_peer_address(certificate(&[]).der(), other)
            .await
            .expect("it names nothing");
    }
}
