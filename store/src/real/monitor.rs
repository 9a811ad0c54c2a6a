//! Logs when a member loses or regains contact with a quorum, and when the others have an outdated address for it.

use std::time::Duration;

use tribunal_env::Env as _;

use super::config::NodeConfig;
use super::env::RealEnv;
use crate::consensus::Node;
use crate::service::Consensus as _;

const PERIOD_MIN: Duration = Duration::from_millis(100);

/// Interval at which the peer URLs are compared. It leaves a starting member time to learn of a recent update.
const PEER_URLS_PERIOD: Duration = Duration::from_secs(2);

/// Checks once per `period` how many voters this member can reach. Never returns.
pub(super) async fn report_quorum(node: &Node<RealEnv>, env: &RealEnv, period: Duration) -> ! {
    // `None` until the first quorum, because the members of a cluster start one after another.
    let mut had_quorum = None;
    loop {
        tokio::time::sleep(period.max(PERIOD_MIN)).await;
        let mut voters = 0;
        let mut reachable = 0;
        for member in node.members().iter().filter(|member| !member.is_learner) {
            voters += 1;
            let is_reachable = env.transport().is_reachable(member.id) && !node.is_foreign(member.id);
            reachable += usize::from(member.id == node.id() || is_reachable);
        }
        let has_quorum = reachable > voters / 2;
        match (had_quorum, has_quorum) {
            (None, false) => continue,
            (Some(true), false) => tracing::error!(
                reachable,
                voters,
                "quorum is lost; writes and linearizable reads fail until a majority of the voters is reachable"
            ),
            (Some(false), true) => tracing::info!(reachable, voters, "quorum is restored"),
            _ => {}
        }
        had_quorum = Some(has_quorum);
    }
}

/// Warns when the cluster knows this member under other peer URLs than its flags give. Never returns.
pub(super) async fn report_peer_urls(node: &Node<RealEnv>, config: &NodeConfig) -> ! {
    let mut checked = Vec::new();
    loop {
        tokio::time::sleep(PEER_URLS_PERIOD).await;
        let Some(own) = node.members().into_iter().find(|member| member.id == node.id()) else {
            continue;
        };

        let advertised = &config.advertise_peer_urls;
        if own.peer_urls != checked && !own.peer_urls.iter().any(|url| is_advertised(url, advertised)) {
            let advertised = advertised.join(",");
            tracing::warn!(
                "the cluster knows this member at {}, but its flags say {advertised}, so the leader may be unable to reach \
                 it; if it has moved, run `etcdctl member update {:x} --peer-urls={advertised}`",
                own.peer_urls.join(","),
                own.id.0
            );
        }
        checked = own.peer_urls;
    }
}

/// Returns true if a URL is one of the advertised ones. These default to the listen URLs, so they may be wildcards.
fn is_advertised(url: &str, advertised: &[String]) -> bool {
    let split = |url: &str| {
        let (host, port) = url.trim_end_matches('/').rsplit_once(':').unwrap_or((url, ""));
        (host.to_owned(), port.to_owned())
    };
    let (host, port) = split(url);
    advertised.iter().map(|url| split(url)).any(|(own_host, own_port)| {
        let is_wildcard = own_host.ends_with("//0.0.0.0") || own_host.ends_with("//[::]");
        own_port == port && (own_host == host || is_wildcard)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_url_needs_same_host_and_port() {
        for (advertised, expected) in [
            ("http://n1:2380/", true),
            ("http://0.0.0.0:2380", true),
            ("http://0.0.0.0:2390", false),
            ("http://n1:2390", false),
            ("http://n2:2380", false),
        ] {
            assert_eq!(
                is_advertised("http://n1:2380", &[advertised.to_owned()]),
                expected,
                "{advertised}"
            );
        }
    }
}
