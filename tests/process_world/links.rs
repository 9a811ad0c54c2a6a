//! Links: the bytes that pass, are held back, or are lost in a reset.
//!
//! The nodes are sockets of this test. The dialling node is identified by its process, so exactly one node is
//! registered with the process of the test, and that is the node that dials.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use tribunal_history::{Fault, LinkEffect, NodeId, Select};
use tribunal_nemesis::links::pairs;
use tribunal_world_process::{Addresses, BlockedTraffic, LinkConfig, LinkEnd, Links, Process};

use crate::process_world::{BOUND, eventually};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// The links of three nodes, of which `dialler` is this process.
struct Net {
    links: Links,
    addresses: Addresses,
}

impl Net {
    fn new(dialler: Option<NodeId>) -> Self {
        let addresses = Addresses::claim(3).expect("free addresses");
        let ends = [N1, N2, N3].map(|node| LinkEnd {
            node,
            listen: addresses.link(node),
            forward: addresses.peer(node),
        });
        let links = Links::new(&ends).expect("links");
        if let Some(node) = dialler {
            links.set_process(node, Some(Process::with_pid(std::process::id()).expect("we run")));
        }
        Self { links, addresses }
    }

    fn listen(&self, node: NodeId) -> TcpListener {
        TcpListener::bind(self.addresses.peer(node)).expect("the block is ours")
    }

    fn dial(&self, node: NodeId) -> TcpStream {
        dial(self.addresses.link(node))
    }

    /// Checks that a connection to `node` is reset, which may happen before `connect` returns.
    #[track_caller]
    fn dial_is_reset(&self, node: NodeId) {
        match TcpStream::connect(self.addresses.link(node)) {
            Ok(mut stream) => {
                stream.set_read_timeout(Some(BOUND)).expect("a timeout");
                is_reset(&mut stream);
            }
            Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
        }
    }

    /// Connects to `node`, and returns the dialler's end and the node's end.
    fn pair(&self, node: NodeId) -> (TcpStream, TcpStream) {
        let listener = self.listen(node);
        let near = self.dial(node);
        (near, accept(&listener))
    }

    fn wait_for_bytes(&self, from: NodeId, to: NodeId, bytes: u64) {
        eventually("the link holds the bytes", || {
            self.links.blocked(from, to).bytes == bytes
        });
    }
}

fn accept(listener: &TcpListener) -> TcpStream {
    let (stream, _) = listener.accept().expect("the link dials");
    stream.set_read_timeout(Some(BOUND)).expect("a timeout");
    stream
}

fn dial(at: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(at).expect("the link accepts");
    stream.set_read_timeout(Some(BOUND)).expect("a timeout");
    stream
}

fn select(node: NodeId) -> Select {
    Select::Nodes { nodes: vec![node] }
}

fn send_text(stream: &mut TcpStream, text: &str) {
    stream.write_all(text.as_bytes()).expect("sent");
}

#[track_caller]
fn assert_receives(stream: &mut TcpStream, text: &str) {
    let mut buffer = vec![0; text.len()];
    stream.read_exact(&mut buffer).expect("something arrives");
    assert_eq!(String::from_utf8_lossy(&buffer), text);
}

/// Checks that nothing has arrived. The link has already reported
/// that it holds everything sent, so nothing is in transit.
#[track_caller]
fn assert_receives_nothing(stream: &TcpStream) {
    stream.set_nonblocking(true).expect("set");
    let heard = (&mut &*stream).read(&mut [0; 16]);
    stream.set_nonblocking(false).expect("set");
    assert_eq!(heard.err().map(|error| error.kind()), Some(ErrorKind::WouldBlock));
}

/// Checks that the stream ends in a reset, without another byte.
#[track_caller]
fn is_reset(stream: &mut TcpStream) {
    let heard = stream.read(&mut [0; 16]);
    assert_eq!(heard.err().map(|error| error.kind()), Some(ErrorKind::ConnectionReset));
}

#[test]
fn healthy_link_forwards_both_directions_until_eof() {
    let net = Net::new(Some(N1));
    let (mut near, mut far) = net.pair(N2);
    send_text(&mut near, "ping");
    assert_receives(&mut far, "ping");
    near.shutdown(std::net::Shutdown::Write).expect("half closed");
    assert_eq!(far.read(&mut [0; 1]).expect("an orderly end"), 0);
    send_text(&mut far, "pong");
    assert_receives(&mut near, "pong");
    drop(far);
    assert_eq!(near.read(&mut [0; 1]).expect("an orderly end"), 0);
}

#[test]
fn one_way_partition_blocks_requests_but_not_responses() {
    let net = Net::new(Some(N1));
    let (mut near, mut far) = net.pair(N2);
    send_text(&mut near, "before");
    assert_receives(&mut far, "before");

    net.links.cut(&[(N1, N2)]);
    send_text(&mut near, "held");
    net.wait_for_bytes(N1, N2, 4);
    assert_receives_nothing(&far);
    send_text(&mut far, "answer");
    assert_receives(&mut near, "answer");
    assert!(net.links.blocked(N2, N1).is_empty());

    net.links.heal(&[(N1, N2)]);
    is_reset(&mut near);
    is_reset(&mut far);
}

#[test]
fn one_way_partition_blocks_responses_of_dialed_node() {
    let net = Net::new(Some(N2));
    let (mut near, mut far) = net.pair(N1);
    net.links.cut(&[(N1, N2)]);
    send_text(&mut near, "question");
    assert_receives(&mut far, "question");
    send_text(&mut far, "held");
    net.wait_for_bytes(N1, N2, 4);
    assert_receives_nothing(&near);
    net.links.heal_all();
    is_reset(&mut near);
    is_reset(&mut far);
}

#[test]
fn partition_leaves_other_links_unaffected() {
    let net = Net::new(Some(N1));
    let (mut near, mut far) = net.pair(N2);
    net.links.cut(&[(N1, N3), (N3, N1), (N2, N3), (N3, N2)]);
    send_text(&mut near, "ping");
    assert_receives(&mut far, "ping");
    send_text(&mut far, "pong");
    assert_receives(&mut near, "pong");
}

#[test]
fn bridge_and_ring_block_traffic_between_non_neighbors() {
    let five = [1, 2, 3, 4, 5].map(NodeId);
    let bridge = pairs(&Fault::Bridge { select: select(N2) }, &[N2], &five[..3]);
    for cut in [bridge, pairs(&Fault::Ring { select: Select::All }, &five, &five)] {
        let net = Net::new(Some(N1));
        let cut = Vec::from_iter(cut);
        let [(mut to_n2, mut n2), (mut to_n3, n3)] = [N2, N3].map(|node| net.pair(node));
        net.links.cut(&cut);
        send_text(&mut to_n2, "near");
        assert_receives(&mut n2, "near");
        send_text(&mut to_n3, "far");
        net.wait_for_bytes(N1, N3, 3);
        assert_receives_nothing(&n3);
        net.links.heal(&cut);
        let (mut to_n3, mut n3) = net.pair(N3);
        send_text(&mut to_n3, "again");
        assert_receives(&mut n3, "again");
    }
}

#[test]
fn idle_connection_survives_partition() {
    let net = Net::new(Some(N1));
    let (mut near, mut far) = net.pair(N2);
    net.links.cut(&[(N1, N2), (N2, N1)]);
    net.links.heal_all();
    send_text(&mut near, "ping");
    assert_receives(&mut far, "ping");
}

#[test]
fn partition_delays_eof() {
    let net = Net::new(Some(N1));
    let (near, mut far) = net.pair(N2);
    net.links.cut(&[(N1, N2)]);
    drop(near);
    net.wait_for_bytes(N1, N2, 1);
    assert_receives_nothing(&far);
    net.links.heal_all();
    is_reset(&mut far);
}

#[test]
fn a_new_connection_hangs_while_either_direction_is_cut() {
    for cut in [(N1, N2), (N2, N1)] {
        let net = Net::new(Some(N1));
        let listener = net.listen(N2);
        net.links.cut(&[cut]);
        let mut near = net.dial(N2);
        send_text(&mut near, "hello");
        eventually("the dial is counted", || net.links.blocked(cut.0, cut.1).dials == 1);
        assert_receives_nothing(&near);
        listener.set_nonblocking(true).expect("set");
        assert!(listener.accept().is_err(), "the node was dialled");

        net.links.heal_all();
        is_reset(&mut near);
        listener.set_nonblocking(false).expect("set");
        let mut again = net.dial(N2);
        let (mut far, _) = listener.accept().expect("the link dials");
        send_text(&mut again, "hello");
        assert_receives(&mut far, "hello");
    }
}

#[test]
fn blocked_bytes_prove_partition_only_in_their_direction() {
    let net = Net::new(Some(N1));
    net.links.cut(&[(N1, N2), (N2, N1)]);
    let mut near = net.dial(N2);
    send_text(&mut near, "hello");
    net.wait_for_bytes(N1, N2, 5);
    assert_eq!(net.links.blocked(N2, N1), BlockedTraffic { bytes: 0, dials: 1 });
}

#[test]
fn unknown_peer_is_blocked_while_any_link_is_partitioned() {
    let net = Net::new(None);
    let (mut near, mut far) = net.pair(N2);
    send_text(&mut near, "ping");
    assert_receives(&mut far, "ping");
    net.links.cut(&[(N1, N3)]);
    send_text(&mut near, "not theirs");
    assert_receives(&mut far, "not theirs");

    net.links.cut(&[(N3, N2)]);
    send_text(&mut near, "there");
    send_text(&mut far, "back");
    let listener = net.listen(N2);
    listener.set_nonblocking(true).expect("set");
    let mut new = net.dial(N2);
    let held = BlockedTraffic { bytes: 9, dials: 1 };
    eventually("all of it is held", || net.links.blocked_unidentified(N2) == held);
    assert_receives_nothing(&near);
    assert_receives_nothing(&far);
    assert!(net.links.blocked(N3, N2).is_empty(), "their sender is not known");
    net.links.heal(&[(N3, N2)]);
    is_reset(&mut new);
    is_reset(&mut near);
    is_reset(&mut far);
    assert!(listener.accept().is_err(), "the node was dialled");
}

#[test]
fn blocked_sender_gets_backpressure() {
    let net = Net::new(Some(N1));
    let (mut near, _far) = net.pair(N2);
    net.links.cut(&[(N1, N2)]);
    near.set_nonblocking(true).expect("set");
    let chunk = [7; 1 << 16];
    // The kernel's buffers grow to a few megabytes at most.
    let refused = (0..4096).find_map(|_| near.write(&chunk).err());
    assert_eq!(refused.map(|error| error.kind()), Some(ErrorKind::WouldBlock));
    let held = net.links.blocked(N1, N2).bytes;
    assert!(held <= 1 << 16, "{held} bytes were read from a link that is cut");
}

#[test]
fn connection_to_down_node_is_reset() {
    let net = Net::new(Some(N1));
    net.dial_is_reset(N2);
}

/// Creates a link from N1 to N2 with these effects.
fn misbehaving(effects: &[LinkEffect]) -> Net {
    let net = Net::new(Some(N1));
    net.misbehaves(effects);
    net
}

impl Net {
    fn misbehaves(&self, effects: &[LinkEffect]) {
        let mut terms = LinkConfig::default();
        for effect in effects {
            assert!(terms.add(*effect), "{effect:?}");
        }
        self.links.set_configs([((N1, N2), terms)].into());
    }
}

#[test]
fn healed_link_delivers_buffered_bytes() {
    let net = misbehaving(&[]);
    let (mut near, mut far) = net.pair(N2);
    net.misbehaves(&[LinkEffect::Hold]);
    send_text(&mut near, "held");
    eventually("the link holds it", || net.links.touched(N1, N2).bytes == 4);
    assert_receives_nothing(&far);
    send_text(&mut far, "answer");
    assert_receives(&mut near, "answer");
    assert!(net.links.touched(N2, N1).is_empty());
    send_text(&mut near, ", and more");
    near.shutdown(std::net::Shutdown::Write).expect("half closed");
    net.links.heal_all();
    assert_receives(&mut far, "held, and more");
    assert_eq!(far.read(&mut [0; 1]).expect("an orderly end"), 0);
}

/// Holds the link from N1 to N2 only. What passes on the others, and what each connection gets after the release, is
/// seen by its two ends.
#[test]
fn blocking_one_directed_link_loses_nothing_and_spares_others() {
    let net = Net::new(Some(N1));
    let listener = net.listen(N2);
    let mut near = net.dial(N2);
    let mut far = accept(&listener);
    let (mut aside, mut third) = net.pair(N3);
    let fault = Fault::DirectedLink {
        from: select(N1),
        to: select(N2),
        effect: LinkEffect::Hold,
    };
    let held = pairs(&fault, &[N1, N2], &[N1, N2, N3]);
    assert_eq!(held, [(N1, N2)].into());
    net.misbehaves(&[LinkEffect::Hold]);

    for count in 1..=3 {
        send_text(&mut near, "held;");
        eventually("the link holds it", || net.links.touched(N1, N2).bytes == 5 * count);
        assert_receives_nothing(&far);
        send_text(&mut far, "answer");
        assert_receives(&mut near, "answer");
        send_text(&mut aside, "ping");
        assert_receives(&mut third, "ping");
        send_text(&mut third, "pong");
        assert_receives(&mut aside, "pong");
    }
    // A connection that begins meanwhile reaches the node, and its bytes wait, too.
    let mut late = net.dial(N2);
    let mut late_far = accept(&listener);
    send_text(&mut late, "late");
    eventually("the link holds it", || net.links.touched(N1, N2).bytes == 19);
    assert_receives_nothing(&late_far);

    net.links.set_configs(BTreeMap::new());
    assert_receives(&mut far, "held;held;held;");
    assert_receives(&mut late_far, "late");
    send_text(&mut near, "and on");
    assert_receives(&mut far, "and on");
    send_text(&mut far, "back");
    assert_receives(&mut near, "back");
}

#[test]
fn rejecting_link_resets_existing_and_new_connections() {
    let net = misbehaving(&[]);
    let (mut near, mut far) = net.pair(N2);
    net.misbehaves(&[LinkEffect::Refuse]);
    send_text(&mut near, "no");
    is_reset(&mut near);
    is_reset(&mut far);
    net.dial_is_reset(N2);
    eventually("both are counted", || net.links.touched(N1, N2).dials == 2);
}

/// A link that is delayed, lossy and slow, and changes in the meantime, carries every byte in order.
#[test]
fn a_slow_link_loses_nothing() {
    let slow = LinkEffect::Slow {
        bytes_per_second: 3_000_000,
    };
    let delay = LinkEffect::Delay { min_ms: 1, max_ms: 20 };
    let net = misbehaving(&[slow, delay]);
    let (near, far) = net.pair(N2);
    let length = 1 << 20;
    let writer = thread::spawn(move || send_pattern(near, length));
    let reader = thread::spawn(move || receive_pattern(far));
    eventually("a part is on its way", || net.links.touched(N1, N2).bytes > 1 << 18);
    net.misbehaves(&[delay, LinkEffect::Loss { percent: 1 }]);
    eventually("more is on its way", || net.links.touched(N1, N2).bytes > 1 << 19);
    net.links.heal_all();
    assert_eq!(reader.join().expect("it was whole"), length);
    writer.join().expect("the writer ends");
}

/// However often links are cut and healed, the bytes received on a connection are a prefix of those sent. Half of the
/// connections send 8 MiB and end, the others send until they are reset.
#[test]
fn repeated_partitions_never_leave_gaps_in_stream() {
    let net = Net::new(Some(N1));
    let listener = net.listen(N2);
    let connections = 20;
    let length = 8 << 20;

    let reader = thread::spawn(move || {
        (0..connections)
            .map(|_| receive_pattern(listener.accept().expect("the link dials").0))
            .collect::<Vec<_>>()
    });
    for round in 0..connections {
        let is_cut = round % 2 == 0;
        let near = net.dial(N2);
        let writer = thread::spawn(move || send_pattern(near, if is_cut { usize::MAX } else { length }));
        if is_cut {
            net.links.cut(&[(N1, N2)]);
            eventually("something is held", || !net.links.blocked(N1, N2).is_empty());
            net.links.heal_all();
        }
        writer.join().expect("the writer ends");
        if is_cut && net.links.blocked(N1, N2).dials > 0 {
            // The cut came before the link had dialled on, so another
            // connection replaces the one that the reader waits for.
            send_pattern(net.dial(N2), 1);
        }
    }
    let heard = reader.join().expect("each stream was whole as far as it went");
    let whole: Vec<usize> = heard.iter().skip(1).step_by(2).copied().collect();
    assert_eq!(
        whole,
        vec![length; connections / 2],
        "rounds without a cut arrive whole"
    );
}

/// A prime period, so that the loss of a buffer of any usual size is noticed.
const PERIOD: usize = 251;

fn send_pattern(mut stream: TcpStream, length: usize) {
    let chunk: Vec<u8> = (0..PERIOD * 64).map(|place| (place % PERIOD) as u8).collect();
    let mut left = length;
    while left > 0 {
        let next = &chunk[..left.min(chunk.len())];
        if stream.write_all(next).is_err() {
            return;
        }
        left -= next.len();
    }
    // Waits until the other side has received everything.
    let _ = stream.shutdown(std::net::Shutdown::Write);
    let _ = stream.read(&mut [0; 1]);
}

fn receive_pattern(mut stream: TcpStream) -> usize {
    stream.set_read_timeout(Some(BOUND)).expect("a timeout");
    let mut buffer = vec![0; 1 << 16];
    let mut heard = 0;
    loop {
        match stream.read(&mut buffer) {
            Ok(0) => return heard,
            Ok(length) => {
                let expected = |place: usize| ((heard + place) % PERIOD) as u8;
                let wrong = buffer[..length]
                    .iter()
                    .enumerate()
                    .find(|(place, byte)| **byte != expected(*place));
                assert_eq!(wrong, None, "after {heard} bytes");
                heard += length;
            }
            Err(error) => {
                assert_eq!(error.kind(), ErrorKind::ConnectionReset, "after {heard} bytes");
                return heard;
            }
        }
    }
}
