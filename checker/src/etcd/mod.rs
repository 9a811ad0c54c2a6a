//! The checks of etcd's API: revisions, requests, watches, leases and locks.

#[doc(hidden)]
pub mod leases;
#[doc(hidden)]
pub mod locks;
#[doc(hidden)]
pub mod requests;
#[doc(hidden)]
pub mod revisions;
#[doc(hidden)]
pub mod watches;
