//! Information about Tribunal itself: help, usage tips, lists of names, and generated files.

pub(super) mod generate;
pub(super) mod help;
pub(super) mod list;
pub(super) mod tips;
