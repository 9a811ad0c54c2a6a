//! The thread that moves packets between the devices and the fabric.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::OwnedFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use rustix::io::{Errno, read, write};

use crate::capture::Capture;
use crate::device::Device;
use crate::fabric::{DeliverFn, Fabric, Impairment, Link, RuleId, Traffic};
use crate::packet::{Destination, Packet};

/// Maximum number of packets that are read from one device before the others have their turn.
const BATCH: usize = 64;

/// Size of the largest IP packet, with an Ethernet header.
const PACKET_BYTES_MAX: usize = 65_536 + 14;

type Ports = BTreeMap<Ipv4Addr, Arc<Device>>;
type BytesByLink = BTreeMap<Link, u64>;

/// A packet switch with its own thread. Dropping it removes its devices.
#[derive(Debug)]
pub struct Switch {
    shared: Arc<SwitchCore>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct SwitchCore {
    state: Mutex<SwitchState>,
    /// An eventfd that makes the thread read the state again.
    wake: OwnedFd,
    started: Instant,
}

#[derive(Debug)]
struct SwitchState {
    fabric: Fabric,
    ports: Ports,
    delivered_bytes: BytesByLink,
    /// The capture, with the instant from which it counts time.
    capture: Option<(Capture, Instant)>,
    is_stopped: bool,
}

impl Switch {
    /// Starts a switch without devices. All of its random decisions derive from `seed`.
    ///
    /// # Errors
    /// Returns an error if the process has no free file descriptor or thread.
    pub fn new(seed: u64) -> io::Result<Self> {
        Self::with_error_handler(seed, drop)
    }

    /// Like [`Switch::new`], and calls `on_error` when the switch stops forwarding for a host or for all of them. To the
    /// hosts, that looks like a partition.
    ///
    /// # Errors
    /// Returns the errors of [`Switch::new`].
    pub fn with_error_handler(seed: u64, on_error: impl Fn(io::Error) + Send + 'static) -> io::Result<Self> {
        let shared = Arc::new(SwitchCore {
            state: Mutex::new(SwitchState {
                fabric: Fabric::new(seed),
                ports: Ports::new(),
                delivered_bytes: BytesByLink::new(),
                capture: None,
                is_stopped: false,
            }),
            wake: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
            started: Instant::now(),
        });
        let for_thread = Arc::clone(&shared);
        let thread = thread::Builder::new().name("tribunal-switch".to_owned());
        let thread = Some(thread.spawn(move || for_thread.run(&on_error))?);
        Ok(Self { shared, thread })
    }

    /// Connects the device of the host with this address, and removes its previous one. Rules stay in force. All
    /// devices of a switch must be of the same kind.
    pub fn plug(&self, host: Ipv4Addr, device: Device) {
        self.update_and_wake(|state| state.ports.insert(host, Arc::new(device)));
    }

    /// Adds a rule for these links. It applies to every packet that is delivered after this call.
    pub fn add(&self, links: impl IntoIterator<Item = Link>, impairment: Impairment) -> RuleId {
        self.shared.lock().fabric.add_rule(links, impairment)
    }

    /// Ends a rule, and delivers the packets that waited only because of it.
    pub fn remove(&self, rule: RuleId) {
        let now = self.shared.started.elapsed();
        self.update_and_wake(|state| state.with_fabric(|fabric, deliver| fabric.remove_rule(rule, now, deliver)));
    }

    /// Returns the traffic that a rule in force has affected on a link.
    pub fn affected(&self, rule: RuleId, link: Link) -> Traffic {
        self.shared.lock().fabric.affected_traffic(rule, link)
    }

    /// Returns the number of bytes that the switch has delivered on a link, with headers.
    pub fn delivered_bytes(&self, link: Link) -> u64 {
        self.shared.lock().delivered_bytes.get(&link).copied().unwrap_or(0)
    }

    /// Starts to capture the packets between these hosts. Each has a number, by which its messages name it.
    pub fn start_capture(&self, hosts: impl IntoIterator<Item = (Ipv4Addr, u16)>) {
        self.shared.lock().capture = Some((Capture::new(hosts), Instant::now()));
    }

    /// Ends the capture, and returns it with the times of `clock`, which must have started before it.
    pub fn take_capture(&self, clock: &dyn Fn() -> Duration) -> Option<Capture> {
        let (capture, started) = self.shared.lock().capture.take()?;

        // The thread may lose the CPU between reading the two clocks, which only increases the difference.
        let differences = (0..3).map(|_| {
            let own = started.elapsed();
            clock().saturating_sub(own)
        });
        Some(capture.starting_at(differences.min()?))
    }

    fn update_and_wake<T>(&self, change: impl FnOnce(&mut SwitchState) -> T) {
        change(&mut self.shared.lock());
        // It fails only if the counter is full, and then the thread wakes anyway.
        let _ = write(&self.shared.wake, &1_u64.to_ne_bytes());
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        self.update_and_wake(|state| state.is_stopped = true);
        if let Some(thread) = self.thread.take() {
            // The error handler has received its panic.
            let _ = thread.join();
        }
    }
}

impl SwitchCore {
    fn lock(&self) -> MutexGuard<'_, SwitchState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, on_error: &dyn Fn(io::Error)) {
        let mut buffer = vec![0; PACKET_BYTES_MAX];
        while !self.lock().is_stopped {
            match catch_unwind(AssertUnwindSafe(|| self.forward_until_woken(&mut buffer))) {
                Ok(result) => result.unwrap_or_else(on_error),
                Err(panic) => {
                    let message = panic.downcast_ref::<String>().map(String::as_str);
                    let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
                    return on_error(io::Error::other(format!("its thread panicked: {message}")));
                }
            }
        }
    }

    fn forward_until_woken(&self, buffer: &mut [u8]) -> io::Result<()> {
        let ports = self.lock().ports.clone();
        let mut polled: Vec<_> = ports.values().map(|port| PollFd::new(port, PollFlags::IN)).collect();
        polled.push(PollFd::new(&self.wake, PollFlags::IN));
        loop {
            let mut state = self.lock();
            let now = self.started.elapsed();
            for ((host, device), polled) in ports.iter().zip(&polled) {
                if !polled.revents().is_empty()
                    && let Err(error) = state.receive(*host, &ports, buffer, now)
                {
                    // The device was deleted or closed, and would be reported as ready forever.
                    state.ports.retain(|_, current| !Arc::ptr_eq(current, device));
                    return Err(io::Error::other(format!(
                        "cannot read from the device of {host}: {error}"
                    )));
                }
            }
            let next = state.with_fabric(|fabric, deliver| fabric.deliver_due(now, deliver));
            drop(state);
            let wait = next.and_then(|due| Timespec::try_from(due.saturating_sub(self.started.elapsed())).ok());
            rustix::io::retry_on_intr(|| poll(&mut polled, wait.as_ref()))?;
            if polled.last().is_some_and(|wake| !wake.revents().is_empty()) {
                read(&self.wake, &mut [0; 8])?;
                return Ok(());
            }
        }
    }
}

impl SwitchState {
    /// Reads the packets that a host has sent, and passes them to the fabric.
    fn receive(&mut self, from: Ipv4Addr, hosts: &Ports, buffer: &mut [u8], now: Duration) -> Result<(), Errno> {
        let device = &hosts[&from];
        for _ in 0..BATCH {
            let length = match read(device, &mut *buffer) {
                Err(Errno::AGAIN | Errno::INTR) => break,
                Ok(0) => return Err(Errno::PIPE),
                other => other?,
            };
            let packet = Packet {
                framing: device.framing,
                bytes: &buffer[..length],
            };
            let mut submit = |to| {
                if let Some((capture, started)) = &mut self.capture {
                    capture.add_sent((from, to), packet, || started.elapsed());
                }
                self.with_fabric(|fabric, deliver| fabric.submit((from, to), packet, now, deliver));
            };
            match packet.destination() {
                Some(Destination::Host(to)) if Some(to) != device.broadcast => submit(to),
                Some(_) => hosts.keys().copied().filter(|to| *to != from).for_each(submit),
                None => {}
            }
        }
        Ok(())
    }

    /// Calls `act` with the fabric, and with the function that writes packets to the devices.
    fn with_fabric<T>(&mut self, act: impl FnOnce(&mut Fabric, DeliverFn<'_>) -> T) -> T {
        act(&mut self.fabric, &mut |link, bytes| {
            let Some(device) = self.ports.get(&link.1) else { return };

            // The receiver may act on the packet before the write returns, so its time is taken first.
            if let Some((capture, started)) = &mut self.capture {
                let framing = device.framing;
                capture.add_delivered(link, Packet { framing, bytes }, || started.elapsed());
            }
            // A device that is down loses the packet, as a real one would.
            if let Ok(length) = write(device, bytes) {
                *self.delivered_bytes.entry(link).or_default() += length as u64;
            }
        })
    }
}
