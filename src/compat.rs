//! Paths that earlier releases offered.

pub use tribunal_runner::campaigns;

pub mod world {
    //! The worlds in which a cluster can run.
    pub use tribunal_world::{ClusterRecorder, NoRecorder, TaskLost, World, operator, recorder};
    pub use tribunal_world_process as process;
    pub use tribunal_world_simulation as simulation;
}

#[deprecated(note = "renamed to `runner`")]
pub mod campaign {
    //! Former name of `runner`.
    pub use tribunal_runner::*;
}
