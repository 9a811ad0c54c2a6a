//! The messages between Tribunal and an agent.
//!
//! Each message is its length in four bytes, followed by its postcard encoding. Both sides are the same version of
//! Tribunal, which the agent's [`GREETING`] ensures, so the format is not stable.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Activity, Changes, Job, Listener, ProcessState, Skew};

/// The line that an agent prints before its first message.
pub const GREETING: &str = concat!("tribunal agent ", env!("CARGO_PKG_VERSION"), " protocol 5\n");

/// The time without a message after which an agent on another machine kills everything that it started, and exits.
pub const LEASE: Duration = Duration::from_secs(4);

/// The node's data directory, within the directory of an agent on another machine.
pub const DATA: &str = "data";

/// The directory with the control files of the node's disk, in the same place.
pub const DISK: &str = "disk";

/// The directory with uploaded files, in the same place.
pub const FILES: &str = "files";

/// Maximum size of a message; the largest is the output of a command that prints a node's data.
const BYTES_MAX: u32 = 80 << 20;

/// The number of an order. A job has the number of the order that started it.
pub type Id = u64;

/// A message to the agent, which is sent together with its [`Id`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Order {
    /// Starts a node's program. The replies are [`Reply::Started`] and, later, [`Reply::Ended`].
    Start(Job),
    /// Runs a command. The reply is [`Reply::Ended`].
    Run {
        /// The command.
        job: Job,
        /// The time after which it is killed.
        within: Duration,
        /// Maximum number of bytes of standard output to return.
        output_max: usize,
    },
    /// Sends a signal to every process of a job. There is no reply.
    Signal(Id, i32),
    /// Lists the processes of a job. The reply is [`Reply::Processes`].
    Inspect(Id),
    /// Reads the stacks of a job at both ends of an interval. The reply is [`Reply::Activity`].
    Observe(Id, Duration),
    /// Skews the clocks of a job. The reply to all orders about clocks is [`Reply::Skewed`].
    SkewClocks(Id, Skew),
    /// Restores the clocks of a job.
    RestoreClocks(Id),
    /// Changes no clock.
    InspectClocks(Id),
    /// Creates a file with these contents. One that exists stays as it is, unless the flag is set. The reply is
    /// [`Reply::Done`].
    WriteFile(OsString, Vec<u8>, bool),

    /// Sets up an agent on another machine, to which alone the following orders apply. The reply is [`Reply::Opened`].
    Open(Setup),
    /// Renews the [`LEASE`], as every order does. The reply is [`Reply::Done`], with the id 0.
    Ping,
    /// Appends to a file in [`FILES`], which is created with this mode. The reply is [`Reply::Done`].
    Upload(OsString, u32, Vec<u8>),
    /// Exchanges the changes to [`DISK`]. The reply is [`Reply::Mirror`], with the id 0.
    Mirror(Changes),
    /// Delivers an Ethernet frame to the node. There is no reply.
    Frame(Vec<u8>),
    /// Finds the sockets that listen on these addresses. The reply is [`Reply::Listeners`].
    FindListeners(Vec<SocketAddr>),
}

/// The settings of an agent on another machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Setup {
    /// The directory to create for the node, relative to the agent's working directory.
    pub directory: OsString,
    /// True if the directory remains when the agent exits.
    pub keeps_directory: bool,
    /// The node's place in the private network; none if it uses the machine's network.
    pub network: Option<Network>,
}

/// A node's place in the private network.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    pub(crate) name: String,
    pub(crate) address: Ipv4Addr,
    pub(crate) names: Vec<(Ipv4Addr, String)>,
}

impl Network {
    /// Creates the place of a node with this host name and address, which resolves `names`.
    pub fn new(name: String, address: Ipv4Addr, names: Vec<(Ipv4Addr, String)>) -> Self {
        Self { name, address, names }
    }
}

/// A message from the agent, which is sent together with the [`Id`] of the order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Reply {
    /// The order was carried out.
    Done,
    /// The order failed, for this reason. With the id 0, a part of the agent failed, and the run cannot continue.
    Failed(String),
    /// The program runs.
    Started {
        /// The pid of the ancestor of all of its processes.
        root: u32,
        /// The pid of its first process.
        pid: u32,
    },
    /// A job has no process left.
    Ended {
        /// The status from wait(2); none if the command timed out.
        status: Option<i32>,
        /// The standard output of a command, or the assertions of a program on another machine.
        output: Vec<u8>,
    },
    /// The living processes of a job.
    Processes(Vec<ProcessState>),
    /// The stacks and the CPU use of a job.
    Activity(Activity),
    /// The pids of the processes that have skewed clocks.
    Skewed(Vec<u32>),

    /// An agent on another machine is ready. Only such an agent sends the following replies.
    Opened {
        /// The absolute path of its directory.
        directory: OsString,
        /// True if clock faults are possible there.
        can_skew_clocks: bool,
    },
    /// Output of a job, to be appended to its log.
    Log(Vec<u8>),
    /// The changes to [`DISK`].
    Mirror(Changes),
    /// An Ethernet frame from the node, with the id 0.
    Frame(Vec<u8>),
    /// The sockets that listen on the requested addresses.
    Listeners(Vec<Listener>),
}

/// Writes a message.
///
/// # Errors
/// Returns an error if the other side is gone.
pub fn write(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    let mut bytes = postcard::serialize_with_flavor(message, vec![0; 4]).map_err(io::Error::other)?;
    let length = u32::try_from(bytes.len() - 4).map_err(io::Error::other)?;
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    output.write_all(&bytes)?;
    output.flush()
}

/// Reads a message.
///
/// # Errors
/// Returns an error if the other side is gone or sends something else.
pub fn read<T: DeserializeOwned>(input: &mut impl Read) -> io::Result<T> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_le_bytes(length);
    if length > BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the message is too long"));
    }
    let mut bytes = Vec::new();
    input.take(length.into()).read_to_end(&mut bytes)?;
    postcard::from_bytes(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt as _;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn job_round_trips_and_truncated_job_is_rejected(word: Vec<u8>, id: Id, cut: usize) {
            let word = OsString::from_vec(word);
            let order = (id, Order::Start(Job::new([&word], &word).env(&word, &word)));
            let mut bytes = Vec::new();
            write(&mut bytes, &order).expect("written");
            prop_assert_eq!(read::<(Id, Order)>(&mut &bytes[..]).ok(), Some(order));
            prop_assert!(read::<(Id, Order)>(&mut &bytes[..cut % bytes.len()]).is_err());
        }

        #[test]
        fn arbitrary_bytes_cause_no_panic(length: u8, bytes: Vec<u8>) {
            let framed = [&[length, 0, 0, 0][..], &bytes].concat();
            let _ = (read::<(Id, Reply)>(&mut &framed[..]), read::<(Id, Order)>(&mut &bytes[..]));
        }
    }
}
