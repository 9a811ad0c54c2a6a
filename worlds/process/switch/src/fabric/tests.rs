use super::*;
use crate::packet::{ACK, FIN, RST, SYN};

const A: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const B: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 2);

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A fabric with a clock, and the segments that left it.
struct TestFabric {
    fabric: Fabric,
    now: Duration,
    delivered: Vec<(Ipv4Addr, TcpHeader)>,
}

impl TestFabric {
    fn new(seed: u64) -> Self {
        Self {
            fabric: Fabric::new(seed),
            now: Duration::ZERO,
            delivered: Vec::new(),
        }
    }

    fn with(&mut self, act: impl FnOnce(&mut Fabric, Duration, DeliverFn<'_>)) {
        act(&mut self.fabric, self.now, &mut |(_, to), bytes| {
            let framing = Framing::Ip;
            self.delivered
                .push((to, Packet { framing, bytes }.tcp_header().expect("a segment")));
        });
    }

    fn add(&mut self, impairment: Impairment) -> RuleId {
        self.fabric.add_rule([(A, B)], impairment)
    }

    fn remove(&mut self, id: RuleId) {
        self.with(|fabric, now, deliver| fabric.remove_rule(id, now, deliver));
    }

    /// Sends a packet of 1,000 bytes.
    fn send_on(&mut self, link: Link, sequence: u32, flags: u8) {
        self.send_segment(link, sequence, flags, 960);
    }

    fn send_segment(&mut self, link: Link, sequence: u32, flags: u8, payload_bytes: usize) {
        let segment = TcpHeader {
            from: (link.0, 1),
            to: (link.1, 2),
            sequence,
            acknowledged: 0,
            flags,
            payload_bytes,
        };
        let framing = Framing::Ip;
        let bytes = &segment.encode(Framing::Ip);
        self.with(|fabric, now, deliver| fabric.submit(link, Packet { framing, bytes }, now, deliver));
    }

    fn send(&mut self, count: u32) {
        (0..count).for_each(|sequence| self.send_on((A, B), sequence, ACK));
    }

    /// Lets time pass, and returns the sequence numbers that were delivered since the last call.
    fn delivered_after(&mut self, millis: u64) -> Vec<u32> {
        self.now += ms(millis);
        self.with(|fabric, now, deliver| _ = fabric.deliver_due(now, deliver));
        self.delivered.drain(..).map(|(_, segment)| segment.sequence).collect()
    }
}

#[test]
fn partition_is_one_way_and_heal_delivers_last_segment() {
    let mut bench = TestFabric::new(1);
    let cut = bench.add(Impairment::Cut);
    bench.send(3);
    bench.send_on((B, A), 9, ACK);
    assert_eq!(bench.delivered_after(10_000), [9]);
    assert_eq!(bench.fabric.affected_traffic(cut, (A, B)).bytes, 3_000);
    bench.remove(cut);
    assert_eq!(bench.delivered_after(0), [2]);
}

#[test]
fn overlapping_impairments_are_counted_and_removed_independently() {
    let mut bench = TestFabric::new(1);
    let first = bench.add(Impairment::Cut);
    bench.send(2);
    let second = bench.add(Impairment::Cut);
    let delay = bench.add(Impairment::Delay(ms(5), ms(5)));
    bench.send(1);
    let packets = [first, second].map(|id| bench.fabric.affected_traffic(id, (A, B)).packets);
    assert_eq!(packets, [3, 1]);
    bench.remove(first);
    assert!(bench.delivered_after(100).is_empty());
    bench.remove(second);
    assert_eq!((bench.delivered_after(4), bench.delivered_after(1)), (vec![], vec![0]));
    bench.remove(delay);
    assert!(bench.fabric.links.is_empty());
}

#[test]
fn partition_blocks_already_delayed_packets() {
    let mut bench = TestFabric::new(1);
    bench.add(Impairment::Delay(ms(5), ms(5)));
    bench.send(1);
    bench.add(Impairment::Cut);
    assert!(bench.delivered_after(10).is_empty());
}

#[test]
fn held_packets_arrive_in_order_and_use_bounded_memory() {
    let mut bench = TestFabric::new(1);
    let hold = bench.add(Impairment::Hold);
    bench.send(10_000);
    assert!(bench.delivered_after(60_000).is_empty());
    bench.remove(hold);
    let room = (QUEUE_BYTES_MAX / 1_000) as u32;
    assert_eq!(bench.delivered_after(0), (0..room).chain([9_999]).collect::<Vec<_>>());
}

#[test]
fn hold_passes_handshakes_and_acknowledgments_and_does_not_count_them() {
    let mut bench = TestFabric::new(1);
    let hold = bench.add(Impairment::Hold);
    let segments = [(ACK, 5), (SYN, 0), (SYN | ACK, 0), (ACK, 0), (ACK | FIN, 0), (RST, 0)];
    for (sequence, (flags, payload_bytes)) in (0..).zip(segments) {
        bench.send_segment((A, B), sequence, flags, payload_bytes);
    }
    assert_eq!(bench.delivered_after(0), [1, 2, 3]);
    assert_eq!(bench.fabric.affected_traffic(hold, (A, B)).packets, 3);
    bench.remove(hold);
    assert_eq!(bench.delivered_after(0), [0, 4, 5]);
}

#[test]
fn packet_loss_depends_on_seed_and_not_on_other_links() {
    let survivors = |seed, noise| {
        let mut bench = TestFabric::new(seed);
        bench.fabric.add_rule([(A, B), (B, A)], Impairment::Loss(30));
        (0..noise).for_each(|_| bench.send_on((B, A), 0, ACK));
        bench.delivered_after(0);
        bench.send(1_000);
        bench.delivered_after(0)
    };
    assert!((640..760).contains(&survivors(1, 0).len()));
    assert_eq!(survivors(1, 0), survivors(1, 17));
    assert_ne!(survivors(1, 0), survivors(2, 0));
}

#[test]
fn a_delay_keeps_the_order_and_reordering_does_not() {
    for (impairment, is_sorted) in [
        (Impairment::Delay(ms(10), ms(50)), true),
        (Impairment::Reorder(50, ms(50)), false),
    ] {
        let mut bench = TestFabric::new(1);
        bench.add(impairment);
        bench.send(100);
        let arrived = bench.delivered_after(50);
        assert_eq!((arrived.len(), arrived.is_sorted()), (100, is_sorted));
    }
}

#[test]
fn duplicates_arrive_twice() {
    let mut bench = TestFabric::new(1);
    bench.add(Impairment::Duplicate(100));
    bench.send(2);
    assert_eq!(bench.delivered_after(0), [0, 0, 1, 1]);
}

#[test]
fn throttle_paces_packets_and_flushes_on_removal() {
    let mut bench = TestFabric::new(1);
    let throttle = bench.add(Impairment::Throttle(10_000));
    bench.send(20);
    assert_eq!(bench.delivered_after(350), [0, 1, 2]);
    bench.remove(throttle);
    assert_eq!(bench.delivered_after(0), [3, 4, 5, 6, 7, 8, 9, 10, 19]);
}

#[test]
fn rejecting_link_resets_new_and_established_connections() {
    let mut bench = TestFabric::new(1);
    bench.add(Impairment::Refuse);
    bench.send_on((A, B), 0, SYN);
    bench.send_on((A, B), 0, ACK);
    assert!(bench.delivered.iter().all(|(_, segment)| segment.is_reset()));
    let receivers: Vec<_> = bench.delivered.iter().map(|(to, _)| *to).collect();
    assert_eq!(receivers, [A, A, B]);
}
