use super::*;
use crate::packet::{ACK, PSH, SYN, TcpHeader};

pub(crate) const MS: u64 = 1_000_000;

/// The ends of the connection. The client is host 1, and the server host 2.
pub(crate) const CLIENT: usize = 0;
pub(crate) const SERVER: usize = 1;
const ENDS: [(Ipv4Addr, u16); 2] = [(Ipv4Addr::new(10, 77, 0, 1), 40_000), (Ipv4Addr::new(10, 77, 0, 2), 80)];

/// A TCP connection whose packets are captured.
pub(crate) struct TestConnection {
    pub(crate) capture: Capture,
    pub(crate) now_ms: u64,
    /// For each end, its next sequence number, and the one up to which the other end has its data.
    next: [u32; 2],
    received: [u32; 2],
}

impl TestConnection {
    /// Opens a connection whose sequence numbers soon wrap around.
    pub(crate) fn open() -> Self {
        let mut connection = Self {
            capture: Capture::new([(ENDS[0].0, 1), (ENDS[1].0, 2)]),
            now_ms: 0,
            next: [u32::MAX - 20; 2],
            received: [u32::MAX - 19; 2],
        };
        for (end, flags) in [(CLIENT, SYN), (SERVER, SYN | ACK)] {
            let packet = connection.send_with(end, flags, b"");
            connection.deliver(&packet);
        }
        connection
    }

    /// Sends data that is delivered at once, and lets 10 ms pass.
    pub(crate) fn pass(&mut self, end: usize, data: impl AsRef<[u8]>) {
        let packet = self.send(end, data);
        self.deliver(&packet);
        self.now_ms += 10;
    }

    /// Sends data, and returns its packet without delivering it.
    pub(crate) fn send(&mut self, end: usize, data: impl AsRef<[u8]>) -> Vec<u8> {
        self.send_with(end, ACK | PSH, data.as_ref())
    }

    pub(crate) fn send_with(&mut self, end: usize, flags: u8, data: &[u8]) -> Vec<u8> {
        let header = TcpHeader {
            from: ENDS[end],
            to: ENDS[1 - end],
            sequence: self.next[end],
            acknowledged: self.received[1 - end],
            flags,
            payload_bytes: data.len(),
        };
        self.next[end] = header.sequence.wrapping_add(header.sequence_length());

        let mut bytes = header.encode(Framing::Ip);
        bytes.truncate(bytes.len() - data.len());
        bytes.extend(data);
        self.resend(&bytes);
        bytes
    }

    pub(crate) fn resend(&mut self, bytes: &[u8]) {
        let (link, packet, _) = parse(bytes);
        self.capture
            .add_sent(link, packet, || Duration::from_millis(self.now_ms));
    }

    pub(crate) fn deliver(&mut self, bytes: &[u8]) {
        let (link, packet, header) = parse(bytes);
        self.capture
            .add_delivered(link, packet, || Duration::from_millis(self.now_ms));

        let received = &mut self.received[usize::from(header.from == ENDS[SERVER])];
        if *received == header.sequence {
            *received = received.wrapping_add(header.sequence_length());
        }
    }

    /// Limits the capture to two chunks.
    pub(crate) fn shrink_capture(&mut self) {
        self.capture.chunks_max = 2;
    }
}

fn parse(bytes: &[u8]) -> (Link, Packet<'_>, TcpHeader) {
    let framing = Framing::Ip;
    let packet = Packet { framing, bytes };
    let header = packet.tcp_header().expect("a segment");
    ((header.from.0, header.to.0), packet, header)
}

#[test]
fn capture_tells_passed_from_held_packets_and_skips_acknowledgments() {
    let mut connection = TestConnection::open();
    connection.send_with(CLIENT, ACK, b"");
    let held = connection.send(CLIENT, "a");
    connection.now_ms = 500;
    connection.deliver(&held);

    let capture = connection.capture.starting_at(Duration::from_secs(1));
    let seen = capture.packets().map(|one| (one.time_ns / MS, one.sighting));
    assert_eq!(
        Vec::from_iter(seen.skip(1)),
        [
            (1_000, Sighting::Passed),
            (1_000, Sighting::Stopped),
            (1_500, Sighting::Released)
        ]
    );
}

#[test]
fn packets_of_other_hosts_are_not_captured() {
    let mut connection = TestConnection::open();
    connection.capture = Capture::new([(ENDS[0].0, 1)]);
    connection.pass(CLIENT, "a");
    assert_eq!(connection.capture.packets().count(), 0);
}

#[test]
fn full_capture_drops_its_oldest_packets_and_says_so() {
    let mut connection = TestConnection::open();
    connection.shrink_capture();
    assert_eq!(connection.capture.dropped_until_ns(), None);
    (0..1_000).for_each(|_| connection.pass(CLIENT, [0; 1_000]));

    let capture = connection.capture;
    let size: usize = capture.packets().map(|one| one.packet.bytes.len()).sum();
    assert!((CHUNK_BYTES / 2..2 * CHUNK_BYTES).contains(&size), "{size}");
    let first_ns = capture.packets().next().map(|one| one.time_ns);
    assert_eq!(capture.dropped_until_ns().map(|ns| ns + 10 * MS), first_ns);
}

#[test]
fn pcap_has_the_last_packets_of_its_period_with_or_without_payloads() {
    let mut connection = TestConnection::open();
    for data in ["early", "first", "last!", "later"] {
        connection.pass(CLIENT, data);
    }
    let period = 10 * MS..=20 * MS;
    let period = std::slice::from_ref(&period);
    let pcap = |payloads, bytes_max| connection.capture.to_pcap(period, payloads, bytes_max).expect("a file");

    // The file's header has 24 bytes, and the headers of a packet 72.
    let whole = pcap(Payloads::Kept, 1_000);
    assert_eq!(whole[..8], [0x4d, 0x3c, 0xb2, 0xa1, 2, 0, 4, 0]);
    assert_eq!((&whole[96..101], &whole[173..]), (&b"first"[..], &b"last!"[..]));
    assert_eq!(pcap(Payloads::Kept, 77)[96..], *b"last!");
    assert_eq!(pcap(Payloads::Omitted, 1_000).len(), 24 + 2 * 72);
    assert_eq!(connection.capture.to_pcap(&[], Payloads::Kept, 1_000), None);
}
