//! The settings of a system file for which [`SystemFile`] has no field.

#[cfg(doc)]
use super::SystemFile;

/// The checked settings of a system file beyond the fields of [`SystemFile`]; see [`SystemFile::details`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Details {
    /// True if the file prefers a disk that loses unsynced writes.
    pub has_volatile_disk: bool,
    /// The network between the nodes, if the file chooses one.
    pub network: Option<crate::NetworkMode>,
}
