//! A packet switch in user space that injects network faults, and the namespaces that it connects.
//!
//! A [`Switch`] forwards IPv4 packets between [`Device`]s. Each fault is a rule that applies an [`Impairment`] to a
//! set of directed links. Rules stack, end independently, and count the traffic that they affect.
//!
//! There are two kinds of device. A TAP device is the only interface of a new network namespace; [`Hosts`] creates
//! such namespaces, with or without root. A TUN device diverts the traffic for some peers from a network that already
//! exists, such as a container's. The kernel removes a device and its routes when the switch exits, so no fault
//! outlives it.
//!
//! A switch can keep a [`Capture`] of the traffic between some hosts, which is later decoded into [`Message`]s.
#![doc(hidden)]
#![expect(clippy::disallowed_methods, reason = "the switch forwards real packets in real time")]

mod broadcast;
mod capture;
mod device;
mod error;
mod fabric;
mod hosts;
mod messages;
mod netlink;
mod packet;
mod switch;

pub use capture::{Capture, Payloads};
pub use device::Device;
pub use error::{SetupError, Step};
pub use fabric::{Impairment, Link, RuleId, Traffic};
pub use hosts::{Host, Hosts, enter, isolate, serve};
pub use messages::Message;
pub use switch::Switch;
