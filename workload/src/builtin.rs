//! The built-in workloads as implementations of [`definition::Workload`].

use std::time::Duration;
use tribunal_history::text::plural;

use crate::contended::ContentionGenerator;
use crate::definition::ReadResult;
use crate::definition::{self, GeneratorContext, Profile, Protocol};
use crate::generator::{Generator, Workload};
use crate::lease::TTL_SECONDS;
use crate::messages::{MessageSettings, Messages};
use crate::register::Register;
use crate::{Append, AppendSettings, Kubernetes, Leases, Locks, Requests, Watches, listing, log};

impl Workload {
    fn etcd_generator(self, context: &GeneratorContext) -> Box<dyn Generator> {
        let keys = context.settings.keys;
        let lane = context.lane;
        match self {
            Self::Register => {
                let mut settings = context.settings.clone();
                if context
                    .functions
                    .as_ref()
                    .is_some_and(|functions| !functions.contains("cas"))
                {
                    settings.mix.swaps = 0;
                }
                match context.is_simulated {
                    true => Box::new(Register::new(settings, lane)),
                    false => Box::new(ContentionGenerator::new(Register::new(settings, lane), context)),
                }
            }
            Self::Append => Box::new(Append::new(
                AppendSettings {
                    keys,
                    ..AppendSettings::default()
                },
                lane,
            )),
            Self::Requests => Box::new(Requests::new(keys, lane)),
            Self::Lease => Box::new(Leases::new()),
            Self::Watch => Box::new(Watches::new(keys, lane)),
            Self::Lock => Box::new(Locks::new(lane)),
            Self::Kubernetes => Box::new(Kubernetes::new(keys, lane)),
            _ => self.message_generator(context),
        }
    }

    fn message_generator(self, context: &GeneratorContext) -> Box<dyn Generator> {
        let messages = |workload, functions, rotation| {
            let settings = MessageSettings {
                prefix: context.key_prefix.clone(),
                keys: context.settings.keys,
                functions,
            };
            let messages = Messages::new(workload, settings, context.lane);
            messages
                .with_read_share(context.read_share)
                .with_rotation(rotation)
                .with_retired_keys(context.retired_keys.clone())
        };
        let functions = context.functions.clone();
        let rotation = context.key_rotation.clone();
        match self {
            Self::Log => log::generator(context),
            Self::Listing => listing::generator(context),
            Self::RwRegister => {
                Box::new(messages(Self::Append, None, Some(rotation.unwrap_or_default())).with_register_writes())
            }
            Self::Register if !context.is_simulated => {
                Box::new(ContentionGenerator::new(messages(self, functions, rotation), context))
            }
            _ => Box::new(messages(self, functions, rotation)),
        }
    }
}

impl definition::Workload for Workload {
    fn name(&self) -> &str {
        Self::name(*self)
    }

    fn about(&self) -> &str {
        Self::about(*self)
    }

    fn specification(&self) -> Option<&str> {
        Some(Self::specification(*self))
    }

    fn supports(&self, protocol: Protocol) -> bool {
        match protocol {
            Protocol::Etcd => self.is_for_etcd(),
            Protocol::Messages => !self.functions().is_empty(),
        }
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        match context.protocol {
            Protocol::Etcd => self.etcd_generator(context),
            Protocol::Messages => self.message_generator(context),
        }
    }

    fn profile(&self) -> Profile {
        let (reads, quorum_rank) = match self {
            Self::Register => (ReadResult::Value, Some(0)),
            Self::Set => (ReadResult::Elements, Some(1)),
            Self::Listing => (ReadResult::Elements, Some(2)),
            Self::Append => (ReadResult::List, Some(3)),
            Self::Log => (ReadResult::Other, Some(4)),
            Self::Queue => (ReadResult::Dequeued, Some(5)),
            Self::Counter => (ReadResult::Sum, Some(6)),
            Self::Bank => (ReadResult::Balances, None),
            _ => (ReadResult::Other, None),
        };
        let mut profile = Profile {
            reads,
            quorum_rank,
            reads_only_latest: matches!(self, Self::Register | Self::Append),
            is_built_in: true,
            can_read_after_write: matches!(
                self,
                Self::Register | Self::Append | Self::Set | Self::Counter | Self::Listing
            ),
            ..Profile::default()
        };
        match self {
            Self::Lease => {
                profile.default_faults = Some("pause");
                profile.needs_steady_clocks = true;
                profile.pause_longer_than = Some(Duration::from_secs(TTL_SECONDS.unsigned_abs()));
            }
            Self::Register => profile.supports_pile_ups = true,
            Self::Requests => profile.isolates_divergence = true,
            Self::Watch | Self::Kubernetes | Self::Lock => profile.slowdown = 4.0,
            Self::Log => profile.recovery_time = log::RECOVERY_TIME,
            // A read of a register does not show when to leave it.
            Self::RwRegister => profile.rotates_keys = true,
            Self::Set => profile.is_grow_only_set = true,
            _ => {}
        }
        profile
    }

    fn summary(&self, model: &str, keys: u32) -> Option<String> {
        Some(match self {
            Self::Lease => "with no lease expiring early or late".to_owned(),
            Self::Watch | Self::Kubernetes => "with no watch missing an event".to_owned(),
            Self::Lock => "with no lock held twice".to_owned(),
            Self::Listing => "with every listing up to date".to_owned(),
            // Its requests span several keys, so the checker sees one object.
            Self::Requests => format!("{model} on {keys}", keys = plural(keys, "key")),
            _ => return None,
        })
    }
}
