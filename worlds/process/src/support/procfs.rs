//! The sockets of processes in `/proc`; see proc(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

pub use tribunal_agent::Process;
use tribunal_agent::sockets::{self, parse_address};

/// Returns the descendants of these processes, each with the pid of its ancestor among them.
pub(crate) fn descendants(leaders: &BTreeSet<u32>) -> Vec<(u32, Process)> {
    let roots = leaders.iter().filter_map(|pid| Process::with_pid(*pid).ok());
    let of_root = |root: Process| root.descendants().into_iter().map(move |process| (root.pid, process));
    roots.flat_map(of_root).collect()
}

/// Returns the inodes of the TCP sockets with these local and remote addresses, in this network namespace.
pub(crate) fn socket_inodes(ends: &BTreeSet<(SocketAddr, SocketAddr)>) -> BTreeMap<(SocketAddr, SocketAddr), u64> {
    if sockets::has_sock_diag() && ends.iter().all(|(local, _)| local.is_ipv4()) {
        let find = |&(local, remote)| Some(((local, remote), sockets::socket_inode(local, remote)?));
        return ends.iter().filter_map(find).collect();
    }
    let mut found = BTreeMap::new();
    for table in ["/proc/net/tcp", "/proc/net/tcp6"] {
        if found.len() < ends.len()
            && let Ok(table) = fs::read_to_string(table)
        {
            found.extend(find_inodes(&table, ends));
        }
    }
    found
}

fn find_inodes(
    table: &str,
    ends: &BTreeSet<(SocketAddr, SocketAddr)>,
) -> impl Iterator<Item = ((SocketAddr, SocketAddr), u64)> {
    table.lines().skip(1).filter_map(|line| {
        let mut fields = line.split_ascii_whitespace().skip(1);
        let own = parse_address(fields.next()?)?;
        let other = parse_address(fields.next()?)?;
        if !ends.contains(&(own, other)) {
            return None;
        }
        // The inode is 0 if the process has already closed the socket.
        let inode = fields.nth(6)?.parse().ok().filter(|inode| *inode != 0)?;
        Some(((own, other), inode))
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn finds_own_socket_from_peer_address() {
        for host in ["127.0.0.1:0", "[::1]:0", "[::]:0"] {
            let Ok(listener) = TcpListener::bind(host) else {
                println!("skipped {host}: not available here");
                continue;
            };
            let port = listener.local_addr().expect("bound").port();
            // The last one is reached over IPv4, so that one end is an IPv6 socket with a mapped address.
            let peer = if host == "[::]:0" {
                format!("127.0.0.1:{port}")
            } else {
                host.replace(":0", &format!(":{port}"))
            };
            let client = TcpStream::connect(&peer).expect("the listener is there");
            let (server, source) = listener.accept().expect("somebody dialled");
            for (own, other) in [(&client, source), (&server, server.local_addr().expect("connected"))] {
                let remote = own.peer_addr().expect("connected");
                let canonical = |a: SocketAddr| SocketAddr::new(a.ip().to_canonical(), a.port());
                let ends = (canonical(other), canonical(remote));
                let inodes = socket_inodes(&BTreeSet::from([ends]));
                let own = Process::with_pid(std::process::id()).expect("we run");
                assert!(own.sockets().contains(&inodes[&ends]), "{ends:?} is {inodes:?}");
            }
            drop(client);
        }
    }

    #[test]
    fn a_closed_socket_has_no_inode() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                     0: 0100007F:1F90 0200007F:0050 06 00000000:00000000 03:00000F2B 00000000     0        0 0 3 x\n   \
                     1: 0100007F:1F91 0200007F:0050 01 00000000:00000000 00:00000000 00000000     0        0 4711 1 x\n";
        if cfg!(target_endian = "little") {
            let ends = |own: &str| {
                let address = |text: &str| text.parse::<SocketAddr>().expect("an address");
                (address(own), address("127.0.0.2:80"))
            };
            let requested = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"].map(ends);
            let found: Vec<_> = find_inodes(table, &requested.into()).collect();
            assert_eq!(found, [(ends("127.0.0.1:8081"), 4711)]);
        }
    }
}
