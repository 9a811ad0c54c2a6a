//! The steps that set up a host, and the remedy when one fails.

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use nix::errno::Errno;
use serde::{Deserialize, Serialize};

/// A step in setting up a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Step {
    /// Starting the helper process, or talking to it.
    Helper,
    /// Creating a user namespace, which a process with `CAP_SYS_ADMIN` does not need.
    UserNamespace,
    /// Mapping the user's id into that namespace.
    IdMap,
    /// Creating or entering a network namespace.
    NetworkNamespace,
    /// Creating a TAP or TUN device.
    Device,
    /// Configuring addresses and routes.
    Addresses,
    /// Giving a process its own host name and `/etc/hosts`.
    Names,
    /// Sending packets through the switch.
    Traffic,
}

impl Step {
    /// Every step, in order.
    pub const ALL: &[Self] = &[
        Self::Helper,
        Self::UserNamespace,
        Self::IdMap,
        Self::NetworkNamespace,
        Self::Device,
        Self::Addresses,
        Self::Names,
        Self::Traffic,
    ];
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Helper => "run the network helper",
            Self::UserNamespace => "create a user namespace",
            Self::IdMap => "map the user id",
            Self::NetworkNamespace => "create a network namespace",
            Self::Device => "create a device with /dev/net/tun",
            Self::Addresses => "configure addresses",
            Self::Names => "set the host name and /etc/hosts",
            Self::Traffic => "send packets through the switch",
        })
    }
}

/// A failed step. It displays the cause and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("cannot {step}: {cause}{}", self.remedy().map(|remedy| format!("; {remedy}")).unwrap_or_default())]
pub struct SetupError {
    step: Step,
    cause: String,
    errno: Option<i32>,
}

impl SetupError {
    /// Creates the error of a step.
    pub fn new(step: Step, cause: impl Into<io::Error>) -> Self {
        let cause = cause.into();
        Self {
            step,
            errno: cause.raw_os_error(),
            cause: cause.to_string(),
        }
    }

    /// Returns the step that failed.
    pub fn step(&self) -> Step {
        self.step
    }

    /// Returns the cause, without the remedy.
    pub fn cause(&self) -> &str {
        &self.cause
    }

    /// Returns the number of the system's error, if it has one.
    pub fn errno(&self) -> Option<i32> {
        self.errno
    }

    /// Returns the change to this machine that would allow the step, if it is known.
    pub fn remedy(&self) -> Option<&'static str> {
        self.remedy_on(MachineProperties::current())
    }

    fn remedy_on(&self, machine: MachineProperties) -> Option<&'static str> {
        let errno = Errno::from_raw(self.errno?);
        let is_denied = matches!(errno, Errno::EPERM | Errno::EACCES);
        Some(match (self.step, errno) {
            (Step::Helper | Step::Traffic, _) => return None,
            (Step::UserNamespace, Errno::ENOSPC) => {
                "run as root, or raise the limit with `sudo sysctl user.max_user_namespaces=10000`"
            }
            (Step::NetworkNamespace, Errno::ENOSPC) => {
                "raise the limit with `sudo sysctl user.max_net_namespaces=10000`"
            }
            (Step::Device, Errno::ENOENT | Errno::ENODEV | Errno::ENXIO) if !machine.is_container => {
                "load the driver with `sudo modprobe tun`"
            }
            (Step::Device, Errno::EACCES) => {
                "run as root, or restore the device's usual permissions with `sudo chmod 666 /dev/net/tun`"
            }
            (Step::Device, Errno::ENOENT) => DOCKER,
            _ if !is_denied => return None,
            _ if machine.is_container => DOCKER,
            _ if machine.apparmor_restricts => {
                "AppArmor restricts user namespaces, as on Ubuntu 24.04 and later: run as root, give `tribunal` an \
                 AppArmor profile with the rule `userns,`, or run \
                 `sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0`"
            }
            _ if machine.userns_disabled => {
                "run as root, or allow user namespaces with `sudo sysctl kernel.unprivileged_userns_clone=1`"
            }
            _ => "run as root, or allow user namespaces in this machine's seccomp or security policy",
        })
    }
}

const DOCKER: &str = "a container does not allow this by default: start it with `--cap-add SYS_ADMIN --cap-add NET_ADMIN \
                      --device /dev/net/tun --security-opt apparmor=unconfined`, and run as root in it";

/// The properties of a machine that decide the remedy.
#[derive(Clone, Copy, Debug, Default)]
struct MachineProperties {
    is_container: bool,
    apparmor_restricts: bool,
    userns_disabled: bool,
}

impl MachineProperties {
    fn current() -> Self {
        let is =
            |name, value| fs::read_to_string(format!("/proc/sys/kernel/{name}")).is_ok_and(|it| it.trim() == value);
        let markers = ["/.dockerenv", "/run/.containerenv", "/run/secrets/kubernetes.io"];
        Self {
            is_container: markers.iter().any(|marker| Path::new(marker).exists()),
            apparmor_restricts: is("apparmor_restrict_unprivileged_userns", "1"),
            userns_disabled: is("unprivileged_userns_clone", "0"),
        }
    }
}

/// Attributes an error to a step.
pub(crate) trait StepContext<T> {
    fn during(self, step: Step) -> Result<T, SetupError>;
}

impl<T, E: Into<io::Error>> StepContext<T> for Result<T, E> {
    fn during(self, step: Step) -> Result<T, SetupError> {
        self.map_err(|cause| SetupError::new(step, cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_setup_errors_suggest_fix() {
        let plain = MachineProperties::default();
        let ubuntu = MachineProperties {
            apparmor_restricts: true,
            ..plain
        };
        let docker = MachineProperties {
            is_container: true,
            ..ubuntu
        };
        for (machine, step, errno, expected) in [
            (ubuntu, Step::IdMap, Errno::EPERM, "`userns,`"),
            (ubuntu, Step::NetworkNamespace, Errno::EPERM, "`userns,`"),
            (docker, Step::UserNamespace, Errno::EPERM, "--cap-add SYS_ADMIN"),
            (docker, Step::Device, Errno::ENOENT, "--device /dev/net/tun"),
            (plain, Step::Device, Errno::ENOENT, "modprobe tun"),
            (ubuntu, Step::Device, Errno::EACCES, "chmod 666"),
            (plain, Step::UserNamespace, Errno::ENOSPC, "max_user_namespaces"),
        ] {
            let remedy = SetupError::new(step, errno).remedy_on(machine);
            assert!(remedy.is_some_and(|it| it.contains(expected)), "{step}: {remedy:?}");
        }
        assert_eq!(SetupError::new(Step::Device, Errno::EMFILE).remedy_on(docker), None);
    }
}
