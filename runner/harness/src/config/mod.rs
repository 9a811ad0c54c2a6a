//! What the user requested and what a backend can do, resolved to a [`spec::RunSpec`]; and the traits that users implement.

pub mod accepted;
pub mod capabilities;
pub mod check;
pub mod client;
pub mod extensions;
pub(crate) mod fault;
pub(crate) mod model;
pub mod nemesis;
pub mod planted;
pub mod quorum;
mod registry;
pub mod resolve;
pub mod schema;
pub mod search_table;
pub mod settings;
pub mod spec;
pub mod variation;

pub use self::check::{Check, CheckResult, History};
pub use self::client::{BoxClient, ClientContext, ClientFactory, Node};
#[doc(hidden)]
pub use self::fault::untargeted_node_fault;
pub use self::fault::{Fault, FaultTarget, Injection};
pub use self::model::ModelResult;
pub use self::model::{ExternalModel, ModelCheck};
pub use self::registry::{Entries, Registry};
pub use self::settings::RunConfig;
