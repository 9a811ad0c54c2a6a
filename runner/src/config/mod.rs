//! What the user requested and what a backend can do, resolved to a [`spec::RunSpec`]; and the traits that users implement.

pub(crate) mod accepted;
pub(crate) mod capabilities;
pub(crate) mod check;
pub(crate) mod client;
pub(crate) mod extensions;
pub(crate) mod fault;
pub(crate) mod model;
pub(crate) mod nemesis;
pub(crate) mod planted;
pub(crate) mod quorum;
mod registry;
pub(crate) mod resolve;
pub(crate) mod search_table;
pub mod settings;
pub(crate) mod spec;
pub(crate) mod variation;

pub use self::check::{Check, CheckResult, History};
pub use self::client::{BoxClient, ClientContext, ClientFactory, Node};
pub use self::fault::{Fault, FaultTarget, Injection};
pub(crate) use self::model::ModelResult;
pub use self::model::{ExternalModel, ModelCheck};
pub use self::registry::{Entries, Registry};
pub use self::settings::RunConfig;
