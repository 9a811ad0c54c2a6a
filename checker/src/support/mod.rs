//! Helpers that know no specification: limits, sorting, random numbers and the periods of faults.

#[doc(hidden)]
pub mod budget;
pub(crate) mod faults;
pub(crate) mod random;
pub(crate) mod running_extrema;
pub(crate) mod sort;
