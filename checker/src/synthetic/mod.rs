//! Histories that no store recorded: generated ones, and copies with injected errors.

#[doc(hidden)]
pub mod generate;
#[doc(hidden)]
pub mod sensitivity;
