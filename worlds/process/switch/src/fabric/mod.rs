//! Decides what happens to each packet. It does no I/O and reads no clock.
//!
//! TCP doubles its retransmission timeout with each loss, so a connection could stay silent after a partition for as
//! long as the partition lasted, and a correct store would seem not to recover. The fabric therefore keeps the last
//! segments that it dropped from each connection, and delivers them when a rule ends. The receiver acknowledges them,
//! and the connection resumes at once. To TCP they are only late packets.

use std::collections::BTreeMap;
use std::mem::take;
use std::net::Ipv4Addr;
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::packet::{Framing, Packet, TcpHeader};

/// Maximum size of the packets that wait on one link. Further ones are dropped.
const QUEUE_BYTES_MAX: usize = 8 << 20;

/// Maximum time that a packet waits for a throttled link. Further ones are dropped.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

/// Maximum number of dropped segments that one link keeps.
const KEPT_MAX: usize = 4_096;

/// One direction between two hosts: the sender and the receiver.
pub type Link = (Ipv4Addr, Ipv4Addr);

/// The effect of a rule on the packets of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Impairment {
    /// Drops every packet silently.
    Cut,
    /// Holds packets until the rule ends, except those that only open a TCP connection or acknowledge data. Holding
    /// those would also stop the other direction, and no message could wait on a new connection.
    Hold,
    /// Resets TCP connections at both ends, and drops other packets.
    Refuse,
    /// Drops this percentage of packets.
    Loss(u32),
    /// Delivers this percentage of packets twice.
    Duplicate(u32),
    /// Delays each packet by a time between these two, and keeps their order.
    Delay(Duration, Duration),
    /// Delays this percentage of packets by up to this time, so that later ones overtake them.
    Reorder(u32, Duration),
    /// Limits the link to this number of bytes per second.
    Throttle(u64),
}

/// Identifies a rule of a switch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleId(u64);

/// The traffic that a rule has affected on a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Number of packets.
    pub packets: u64,
    /// Their size, with headers.
    pub bytes: u64,
    /// Number of attempts to open a TCP connection among them.
    pub dials: u64,
}

/// A rule on one link.
#[derive(Debug)]
struct Rule {
    impairment: Impairment,
    /// Each rule has its own random stream on each link, so other traffic does not change its decisions.
    rng: ChaCha8Rng,
    affected: Traffic,
}

impl Rule {
    fn draw_chance(&mut self, percent: u32) -> bool {
        self.rng.random_range(0..100) < percent
    }

    fn random_duration(&mut self, least: Duration, most: Duration) -> Duration {
        least + most.saturating_sub(least).mul_f64(self.rng.random())
    }

    fn count_packet(&mut self, packet: Packet<'_>) {
        self.affected.packets += 1;
        self.affected.bytes += packet.bytes.len() as u64;
        self.affected.dials += u64::from(packet.tcp_header().is_some_and(|segment| segment.is_initial_syn()));
    }
}

/// A packet that waits.
#[derive(Debug)]
struct StoredPacket(Framing, Vec<u8>);

impl StoredPacket {
    fn from_packet(packet: Packet<'_>) -> Self {
        Self(packet.framing, packet.bytes.to_vec())
    }

    fn as_packet(&self) -> Packet<'_> {
        Packet {
            framing: self.0,
            bytes: &self.1,
        }
    }
}

/// Receives each packet that leaves the fabric, with its link.
pub(crate) type DeliverFn<'a> = &'a mut dyn FnMut(Link, &[u8]);

/// A link with at least one rule.
#[derive(Debug, Default)]
struct ImpairedLink {
    rules: BTreeMap<RuleId, Rule>,
    /// Delayed packets, by their time of delivery and their order of arrival.
    delayed: BTreeMap<(Duration, u64), StoredPacket>,
    arrivals: u64,
    held: Vec<StoredPacket>,
    /// Size of the delayed and the held packets.
    queued_bytes: usize,
    /// The last dropped segments, by their ports and whether they are plain acknowledgments.
    kept: BTreeMap<(u16, u16, bool), StoredPacket>,
    /// The time at which a throttled link has sent all earlier packets.
    busy_until: Duration,
    /// The time of delivery of the last packet that keeps its place in the order.
    last_due: Duration,
}

impl ImpairedLink {
    /// Counts the packet for each rule that `applies` to it. Returns true if there is one.
    fn count_on_matching_rules(&mut self, packet: Packet<'_>, applies: impl Fn(&mut Rule) -> bool) -> bool {
        let mut any = false;
        for rule in self.rules.values_mut() {
            if applies(rule) {
                rule.count_packet(packet);
                any = true;
            }
        }
        any
    }

    fn discard(&mut self, packet: Packet<'_>) {
        let Some(segment) = packet.tcp_header() else { return };
        let key = (segment.from.1, segment.to.1, segment.sequence_length() == 0);
        if self.kept.len() < KEPT_MAX || self.kept.contains_key(&key) {
            self.kept.insert(key, StoredPacket::from_packet(packet));
        }
    }

    /// Returns a copy of the packet if the link has room for it, and otherwise drops it.
    fn store_or_drop(&mut self, packet: Packet<'_>) -> Option<StoredPacket> {
        if self.queued_bytes + packet.bytes.len() > QUEUE_BYTES_MAX {
            self.discard(packet);
            return None;
        }
        self.queued_bytes += packet.bytes.len();
        Some(StoredPacket::from_packet(packet))
    }

    /// Applies the rules that let no message through. Returns true if one of them took the packet.
    fn apply_blocking_rules(&mut self, (from, to): Link, packet: Packet<'_>, deliver: DeliverFn<'_>) -> bool {
        let is_reset = packet.tcp_header().is_some_and(TcpHeader::is_reset);
        let is_silent = packet.tcp_header().is_some_and(TcpHeader::is_silent);
        if self.count_on_matching_rules(packet, |rule| rule.impairment == Impairment::Cut) {
            self.discard(packet);
        } else if !is_reset && self.count_on_matching_rules(packet, |rule| rule.impairment == Impairment::Refuse) {
            if let Some(segment) = packet.tcp_header() {
                deliver((to, from), &segment.reset_for_sender().encode(packet.framing));
                if !segment.is_initial_syn() {
                    deliver((from, to), &segment.reset_for_receiver().encode(packet.framing));
                }
            }
        } else if !is_silent && self.count_on_matching_rules(packet, |rule| rule.impairment == Impairment::Hold) {
            let stored = self.store_or_drop(packet);
            self.held.extend(stored);
        } else {
            return false;
        }
        true
    }

    fn submit(&mut self, link: Link, packet: Packet<'_>, now: Duration, deliver: DeliverFn<'_>) {
        if self.apply_blocking_rules(link, packet, deliver) {
            return;
        }
        let loses = |rule: &mut Rule| match rule.impairment {
            Impairment::Loss(percent) => rule.draw_chance(percent),
            _ => false,
        };
        if self.count_on_matching_rules(packet, loses) || self.busy_until > now + BACKLOG_MAX {
            return self.discard(packet);
        }
        let mut sending = Duration::ZERO;
        let mut delay = Duration::ZERO;
        let mut detour = Duration::ZERO;
        let mut copies = 1;
        for rule in self.rules.values_mut() {
            let impairment = rule.impairment;
            match impairment {
                Impairment::Throttle(rate) => {
                    sending = sending.max(Duration::from_secs_f64(packet.bytes.len() as f64 / rate.max(1) as f64));
                }
                Impairment::Delay(least, most) => delay = delay.max(rule.random_duration(least, most)),
                Impairment::Reorder(percent, most) if rule.draw_chance(percent) => {
                    detour = detour.max(rule.random_duration(Duration::ZERO, most));
                }
                Impairment::Duplicate(percent) if rule.draw_chance(percent) => copies = 2,
                _ => continue,
            }
            rule.count_packet(packet);
        }
        self.busy_until = self.busy_until.max(now) + sending;
        self.last_due = self.last_due.max(self.busy_until + delay);
        for _ in 0..copies {
            if let Some(stored) = self.store_or_drop(packet) {
                self.arrivals += 1;
                self.delayed.insert((self.last_due + detour, self.arrivals), stored);
            }
        }
        self.deliver_due(link, now, deliver);
    }

    /// Delivers the packets that are due at `now`. A rule that began after they were sent still blocks them.
    fn deliver_due(&mut self, link: Link, now: Duration, deliver: DeliverFn<'_>) {
        while let Some(first) = self.delayed.first_entry().filter(|first| first.key().0 <= now) {
            let stored = first.remove();
            self.queued_bytes -= stored.1.len();
            if !self.apply_blocking_rules(link, stored.as_packet(), deliver) {
                deliver(link, &stored.1);
            }
        }
    }

    /// Applies the remaining rules to the waiting packets, after the rule `ended` was removed.
    fn resubmit_waiting(&mut self, link: Link, ended: Impairment, now: Duration, deliver: DeliverFn<'_>) {
        let has = |wanted: &[Impairment]| self.rules.values().any(|rule| wanted.contains(&rule.impairment));
        let is_cut = has(&[Impairment::Cut]);
        let is_held = has(&[Impairment::Cut, Impairment::Hold]);
        let mut waiting = Vec::new();
        if matches!(
            ended,
            Impairment::Delay(..) | Impairment::Reorder(..) | Impairment::Throttle(_)
        ) {
            waiting.extend(take(&mut self.delayed).into_values());
            self.busy_until = now;
            self.last_due = now;
        }
        if !is_held {
            waiting.append(&mut self.held);
        }
        self.queued_bytes -= waiting.iter().map(|stored| stored.1.len()).sum::<usize>();
        if !is_cut {
            waiting.extend(take(&mut self.kept).into_values());
        }
        for stored in waiting {
            self.submit(link, stored.as_packet(), now, deliver);
        }
    }
}

/// The rules of all links, and the packets that wait on them. Times are measured from any fixed start.
#[derive(Debug, Default)]
pub(crate) struct Fabric {
    seed: u64,
    rules_added: u64,
    links: BTreeMap<Link, ImpairedLink>,
}

impl Fabric {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            seed,
            ..Self::default()
        }
    }

    pub(crate) fn add_rule(&mut self, links: impl IntoIterator<Item = Link>, impairment: Impairment) -> RuleId {
        self.rules_added += 1;
        let id = RuleId(self.rules_added);
        for link in links {
            let mut key = [0; 32];
            key[..8].copy_from_slice(&self.seed.to_le_bytes());
            key[8..16].copy_from_slice(&id.0.to_le_bytes());
            key[16..24].copy_from_slice(&[link.0.octets(), link.1.octets()].concat());
            let rule = Rule {
                impairment,
                rng: ChaCha8Rng::from_seed(key),
                affected: Traffic::default(),
            };
            self.links.entry(link).or_default().rules.insert(id, rule);
        }
        id
    }

    pub(crate) fn remove_rule(&mut self, id: RuleId, now: Duration, deliver: DeliverFn<'_>) {
        self.links.retain(|link, impaired| {
            if let Some(rule) = impaired.rules.remove(&id) {
                impaired.resubmit_waiting(*link, rule.impairment, now, deliver);
            }
            !impaired.rules.is_empty()
        });
    }

    pub(crate) fn affected_traffic(&self, id: RuleId, link: Link) -> Traffic {
        let rule = self.links.get(&link).and_then(|impaired| impaired.rules.get(&id));
        rule.map(|rule| rule.affected).unwrap_or_default()
    }

    /// Takes a packet that was sent on a link. ARP always passes: a sender that cannot resolve an address gets an
    /// error, and a partition must be silent.
    pub(crate) fn submit(&mut self, link: Link, packet: Packet<'_>, now: Duration, deliver: DeliverFn<'_>) {
        match self.links.get_mut(&link) {
            Some(impaired) if !packet.is_arp() => impaired.submit(link, packet, now, deliver),
            _ => deliver(link, packet.bytes),
        }
    }

    /// Delivers the packets that are due, and returns the time at which the next one is.
    pub(crate) fn deliver_due(&mut self, now: Duration, deliver: DeliverFn<'_>) -> Option<Duration> {
        let next = self.links.iter_mut().filter_map(|(link, impaired)| {
            impaired.deliver_due(*link, now, deliver);
            impaired.delayed.first_key_value().map(|((due, _), _)| *due)
        });
        next.min()
    }
}

#[cfg(test)]
mod tests;
