//! The devices through which hosts send packets to the switch.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use nix::sched::{CloneFlags, setns};
use tappers::Interface;
use tappers::linux::{Tap, Tun};

use crate::error::{SetupError, Step, StepContext as _};
use crate::packet::{Framing, mac_address};
use crate::{broadcast, netlink};

/// Name of the TAP device, which is the only interface of its host.
const TAP: &str = "eth0";

/// Name of the TUN device. The kernel replaces `%d` with a free number.
const TUN: &str = "tribunal%d";

/// The switch's end of a TAP or TUN device. Dropping it removes the device and its routes.
#[derive(Debug)]
pub struct Device {
    pub(crate) fd: OwnedFd,
    pub(crate) framing: Framing,
    /// The broadcast address of a TUN device's network. Its packets have no Ethernet header that would mark them.
    pub(crate) broadcast: Option<Ipv4Addr>,
    /// Its name in its namespace; empty if another process has created it.
    name: String,
}

impl Device {
    pub(crate) fn from_fd(fd: OwnedFd, framing: Framing) -> Self {
        Self {
            fd,
            framing,
            broadcast: None,
            name: String::new(),
        }
    }

    /// Creates `eth0` with `address` in a /24 network, in the network namespace of the calling thread.
    pub(crate) fn tap(address: Ipv4Addr) -> Result<Self, SetupError> {
        let tap = Interface::new(TAP).and_then(Tap::new_named).during(Step::Device)?;
        let device = Self::new(&tap, TAP, Framing::Ethernet).during(Step::Device)?;
        netlink::bring_device_up(TAP, Some(mac_address(address))).during(Step::Addresses)?;
        netlink::add_address(TAP, address, 24).during(Step::Addresses)?;
        // There is no default route, which would also carry multicasts (224.0.0.0/4) and 255.255.255.255.
        netlink::add_route(TAP, address, (Ipv4Addr::new(224, 0, 0, 0), 3)).during(Step::Addresses)?;
        Ok(device)
    }

    /// Diverts the traffic from `own` to `peers` into a new TUN device, in the network namespace of the calling thread.
    /// Open connections continue, and traffic to other addresses is not affected.
    ///
    /// # Errors
    /// Returns an error if the thread lacks `CAP_NET_ADMIN` there.
    pub fn tun(own: Ipv4Addr, peers: impl IntoIterator<Item = Ipv4Addr>) -> Result<Self, SetupError> {
        let tun = Interface::new(TUN).and_then(Tun::new_named).during(Step::Device)?;
        let name = tun.name().during(Step::Device)?.name();
        let name = name.to_string_lossy();
        let device = Self::new(&tun, &name, Framing::Ip).during(Step::Device)?;
        netlink::bring_device_up(&name, None).during(Step::Addresses)?;
        // With its own address, the device keeps refusing connections after the namespace has lost its other ones.
        netlink::add_address(&name, own, 32).during(Step::Addresses)?;
        for peer in peers.into_iter().filter(|peer| *peer != own) {
            netlink::add_route(&name, own, (peer, 32)).during(Step::Addresses)?;
        }
        Ok(device)
    }

    /// Like [`Device::tun`], in another network namespace.
    ///
    /// # Errors
    /// Returns an error if the process lacks `CAP_SYS_ADMIN` or `CAP_NET_ADMIN`.
    pub fn tun_in(namespace: &fs::File, own: Ipv4Addr, peers: &[Ipv4Addr]) -> Result<Self, SetupError> {
        in_namespace(namespace, || Self::tun(own, peers.iter().copied()))?
    }

    /// Also diverts the multicasts and broadcasts of the interface with the address `own` into this device, which
    /// [`Device::tun_in`] has created in `namespace`. It turns IPv6 off for that interface. Unlike the routes, these
    /// changes last as long as the interface, so the namespace must be a disposable one.
    ///
    /// # Errors
    /// Returns an error if the kernel lacks one of the modules `sch_ingress`, `cls_u32` and `act_mirred`.
    pub fn divert_broadcasts(&mut self, namespace: &fs::File, own: Ipv4Addr) -> io::Result<()> {
        let diverted = in_namespace(namespace, || broadcast::divert(&self.name, own));
        self.broadcast = diverted.map_err(io::Error::other)??;
        Ok(())
    }

    /// Creates a device from a descriptor that carries one Ethernet frame per read and write, such as a datagram socket
    /// that tunnels the frames of a host on another machine.
    ///
    /// # Errors
    /// Returns an error if the descriptor cannot be made nonblocking.
    pub fn ethernet(fd: OwnedFd) -> io::Result<Self> {
        rustix::io::ioctl_fionbio(&fd, true)?;
        Ok(Self::from_fd(fd, Framing::Ethernet))
    }

    fn new(device: &impl AsFd, name: &str, framing: Framing) -> io::Result<Self> {
        // IPv6 sends packets of its own, which would count as proof of a fault. The kernel may have no IPv6.
        let _ = fs::write(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6"), "1");
        let fd = device.as_fd().try_clone_to_owned()?;
        rustix::io::ioctl_fionbio(&fd, true)?;
        Ok(Self {
            name: name.to_owned(),
            ..Self::from_fd(fd, framing)
        })
    }
}

/// Calls `act` on a thread in another network namespace.
fn in_namespace<T: Send>(namespace: &fs::File, act: impl FnOnce() -> T + Send) -> Result<T, SetupError> {
    let inside = || {
        setns(namespace, CloneFlags::CLONE_NEWNET).during(Step::NetworkNamespace)?;
        Ok(act())
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, inside);
        let joined = thread.during(Step::Helper)?.join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

impl From<Device> for OwnedFd {
    fn from(device: Device) -> Self {
        device.fd
    }
}

impl AsFd for Device {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}
