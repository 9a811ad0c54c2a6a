//! Transactions that write and read registers. Unlike `append`, they overwrite values without reading them.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use crate::definition::{self, GeneratorContext, Protocol};
use crate::generator::{Generator, Workload};
use crate::messages::{MessageSettings, Messages};

/// The workload `rw-register`.
#[derive(Debug, Default)]
pub struct RwRegister {
    writes: Arc<AtomicU64>,
}

impl definition::Workload for RwRegister {
    fn name(&self) -> &str {
        "rw-register"
    }

    fn about(&self) -> &str {
        "transactions that write and read registers"
    }

    fn specification(&self) -> Option<&str> {
        Some("rw-register")
    }

    fn supports(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Messages
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        let settings = MessageSettings {
            prefix: context.key_prefix.clone(),
            keys: context.settings.keys,
            functions: None,
        };
        Box::new(Messages::new(Workload::Append, settings, context.lane).on_registers(Arc::clone(&self.writes)))
    }
}
