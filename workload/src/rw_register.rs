//! Transactions that write and read registers. Unlike `append`, they overwrite values without reading them.

use crate::definition::{self, GeneratorContext, Profile, Protocol};
use crate::generator::{Generator, Workload};
use crate::messages::{APPEND, Function, MessageSettings, Messages};
use crate::rotation::KeyRotation;

/// The workload `rw-register`.
#[derive(Debug, Default)]
pub struct RwRegister {
    /// For runs that have no rotation of their own. A read of a register does not show when to leave it.
    rotation: KeyRotation,
}

impl RwRegister {
    pub(crate) const NAME: &str = "rw-register";
    pub(crate) const FUNCTIONS: &[Function] = &APPEND;
}

impl definition::Workload for RwRegister {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn about(&self) -> &str {
        "transactions that write and read registers"
    }

    fn specification(&self) -> Option<&str> {
        Some(Self::NAME)
    }

    fn supports(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Messages
    }

    fn profile(&self) -> Profile {
        Profile {
            is_built_in: true,
            ..Profile::default()
        }
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        let settings = MessageSettings {
            prefix: context.key_prefix.clone(),
            keys: context.settings.keys,
            functions: None,
        };
        let rotation = context.key_rotation.as_ref().unwrap_or(&self.rotation).clone();
        let messages = Messages::new(Workload::Append, settings, context.lane).with_read_share(context.read_share);
        Box::new(messages.with_rotation(Some(rotation)).with_register_writes())
    }
}
