//! A packet switch in user space that injects network faults, and the namespaces that it connects.
//!
//! A [`Switch`] forwards IPv4 packets between [`Device`]s. Each fault is a rule that applies an [`Impairment`] to a
//! set of directed links. Rules stack, end independently, and count the traffic that they affect.
//!
//! There are two kinds of device. A TAP device is the only interface of a new network namespace; [`Hosts`] creates
//! such namespaces, with or without root. A TUN device diverts the traffic for some peers from a network that already
//! exists, such as a container's. The kernel removes a device and its routes when the switch exits, so no fault
//! outlives it.
#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the switch forwards real packets in real time")]

mod broadcast;
mod device;
mod error;
mod fabric;
mod hosts;
mod netlink;
mod packet;
mod switch;

pub use device::Device;
pub use error::{SetupError, Step};
pub use fabric::{Impairment, Link, RuleId, Traffic};
pub use hosts::{Host, Hosts, enter, isolate, serve};
pub use switch::Switch;
