//! Processes and their sockets in `/proc`; see proc(5).

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use crate::sock_diag;

/// A process, identified by pid and start time, since pids are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// The pid.
    pub pid: u32,
    /// The start time, in clock ticks since the machine started (field 22 of `/proc/PID/stat`).
    pub started_ticks: u64,
}

impl Process {
    /// Returns the current process with this pid.
    ///
    /// # Errors
    /// Returns an error if there is none, or there is no `/proc`.
    pub fn with_pid(pid: u32) -> io::Result<Self> {
        let started_ticks = Stat::read(format!("/proc/{pid}/stat"))?.started_ticks;
        Ok(Self { pid, started_ticks })
    }

    /// Returns whether the pid still belongs to this process; a zombie keeps its pid.
    pub fn is_current(&self) -> bool {
        Self::with_pid(self.pid).is_ok_and(|now| now == *self)
    }

    /// Returns the processor time that all of its threads have used so far.
    ///
    /// # Errors
    /// Returns an error if the process is gone.
    pub fn processor_time(&self) -> io::Result<Duration> {
        let ticks = Stat::read(format!("/proc/{}/stat", self.pid))?.processor_ticks;
        // Always 100 ticks per second, whatever the kernel uses internally.
        Ok(Duration::from_millis(ticks * 10))
    }

    /// Returns the number of stopped threads (state T), and the number of all threads.
    ///
    /// # Errors
    /// Returns an error if the process is gone.
    pub fn stopped_threads(&self) -> io::Result<(usize, usize)> {
        let states = self.thread_states()?;
        Ok((states.matches('T').count(), states.len()))
    }

    /// Returns whether no thread can run after a SIGSTOP: each is stopped, or waits uninterruptibly for a disk.
    pub(crate) fn is_halted(&self) -> bool {
        self.thread_states()
            .is_ok_and(|states| states.chars().all(|state| matches!(state, 'T' | 'D')))
    }

    /// Returns a process that still runs in the group of this one, which has been reaped.
    pub(crate) fn survivor(&self) -> Option<Self> {
        // A pid is only reused once its group is empty.
        Self::with_pid(self.pid).err()?;
        let runs = |process: &Self| {
            process
                .thread_states()
                .is_ok_and(|states| states.contains(|state| state != 'Z'))
        };
        followers(&[self.pid].into())
            .into_iter()
            .map(|(_, process)| process)
            .find(runs)
    }

    /// Returns the state of each thread, as a letter.
    fn thread_states(&self) -> io::Result<String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid))?.flatten();
        // A thread may end between the listing and the read.
        let stats = threads.filter_map(|thread| Stat::read(thread.path().join("stat")).ok());
        Ok(stats.map(|stat| stat.state).collect())
    }

    /// Returns the inodes of its open sockets; none if the process is gone.
    pub fn sockets(&self) -> BTreeSet<u64> {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{}/fd", self.pid)) else {
            return BTreeSet::new();
        };
        let links = descriptors
            .flatten()
            .filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
        links
            .filter_map(|link| {
                let inode = link.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?;
                inode.parse().ok()
            })
            .collect()
    }
}

/// The fields of `/proc/PID/stat` that we use.
#[derive(Debug, PartialEq, Eq)]
struct Stat {
    state: char,
    group: u32,
    /// User and system time.
    processor_ticks: u64,
    started_ticks: u64,
}

impl Stat {
    fn read(path: impl AsRef<Path>) -> io::Result<Self> {
        let text = fs::read_to_string(path)?;
        Self::parse(&text).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, text))
    }

    /// The second field is the program's name in parentheses and may contain spaces and parentheses itself, so the
    /// fields are counted from the last closing one.
    fn parse(text: &str) -> Option<Self> {
        let (_, fields) = text.rsplit_once(')')?;
        let mut fields = fields.split_ascii_whitespace();
        let state = fields.next()?.chars().next()?;
        let group = fields.nth(1)?.parse().ok()?;
        let (user, system): (u64, u64) = (fields.nth(8)?.parse().ok()?, fields.next()?.parse().ok()?);
        let started_ticks = fields.nth(6)?.parse().ok()?;
        Some(Self {
            state,
            group,
            processor_ticks: user + system,
            started_ticks,
        })
    }
}

/// Returns the other processes in the groups of these leaders, each with its group.
pub(super) fn followers(leaders: &BTreeSet<u32>) -> Vec<(u32, Process)> {
    let pids = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let follower = |pid: u32| {
        let Stat {
            group, started_ticks, ..
        } = Stat::read(format!("/proc/{pid}/stat")).ok()?;
        (group != pid && leaders.contains(&group)).then_some((group, Process { pid, started_ticks }))
    };
    pids.filter_map(follower).collect()
}

/// Returns the inodes of the TCP sockets with these local and remote addresses, in this network namespace.
pub(super) fn socket_inodes(ends: &BTreeSet<(SocketAddr, SocketAddr)>) -> BTreeMap<(SocketAddr, SocketAddr), u64> {
    if sock_diag::is_supported() && ends.iter().all(|(local, _)| local.is_ipv4()) {
        let find = |&(local, remote)| Some(((local, remote), sock_diag::inode(local, remote)?));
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

/// Parses `0100007F:094B`: the address in words of the machine's byte order, and the port as a number.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (address, port) = text.split_once(':')?;
    let port = u16::from_str_radix(port, 16).ok()?;
    let mut bytes = Vec::with_capacity(16);
    for index in (0..address.len()).step_by(8) {
        let word = u32::from_str_radix(address.get(index..index + 8)?, 16).ok()?;
        bytes.extend(word.to_ne_bytes());
    }
    let address: IpAddr = match bytes.len() {
        4 => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into(),
        // An IPv4 connection of an IPv6 socket is listed with a mapped address.
        16 => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_canonical(),
        _ => return None,
    };
    Some(SocketAddr::new(address, port))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_name_with_spaces_and_parentheses_does_not_shift_the_fields() {
        let fields: Vec<String> = (4..=52).map(|field| field.to_string()).collect();
        let text = format!("7 (a ) b (c) T {}\n", fields.join(" "));
        let expected = Stat {
            state: 'T',
            group: 5,
            processor_ticks: 14 + 15,
            started_ticks: 22,
        };
        assert_eq!(Stat::parse(&text), Some(expected));
        assert_eq!(Stat::parse("7 (cut) T 4 5"), None);
    }

    #[test]
    fn we_are_current_and_not_stopped() {
        let own = Process::with_pid(std::process::id()).expect("we run");
        assert!(own.is_current());
        let earlier = Process {
            started_ticks: own.started_ticks - 1,
            ..own
        };
        assert!(!earlier.is_current());
        let (stopped, all) = own.stopped_threads().expect("we run");
        assert_eq!(stopped, 0);
        assert!(all >= 1);
    }

    #[test]
    fn our_own_socket_is_found_from_the_other_side() {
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
