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
        let mut settings = context.settings.clone();
        let functions = context.functions.clone();
        let is_contended = *self == Self::Register && !context.is_simulated;
        match context.protocol {
            Protocol::Etcd => {
                if functions.is_some_and(|functions| !functions.contains("cas")) {
                    settings.mix.swaps = 0;
                }
                if is_contended {
                    return Box::new(ContentionGenerator::new(Register::new(settings, context.lane), context));
                }
                Self::generator(*self, &settings, context.lane)
            }
            Protocol::Messages => {
                let settings = MessageSettings {
                    prefix: context.key_prefix.clone(),
                    keys: settings.keys,
                    functions,
                };
                let messages = Messages::new(*self, settings, context.lane).with_read_share(context.read_share);
                let messages = messages.with_rotation(context.key_rotation.clone());
                if is_contended {
                    return Box::new(ContentionGenerator::new(messages, context));
                }
                Box::new(messages)
            }
        }
    }

    fn profile(&self) -> Profile {
        let (reads, quorum_rank) = match self {
            Self::Register => (ReadResult::Value, Some(0)),
            Self::Set => (ReadResult::Elements, Some(1)),
            Self::Append => (ReadResult::List, Some(3)),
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
            can_read_after_write: matches!(self, Self::Register | Self::Append | Self::Set | Self::Counter),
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
            // Its requests span several keys, so the checker sees one object.
            Self::Requests => format!("{model} on {keys}", keys = plural(keys, "key")),
            _ => return None,
        })
    }
}
