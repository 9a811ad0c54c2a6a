//! Calls between members: sending, pacing and handling them. The messages are in [`super::wire`].

pub(super) mod assembly;
mod channel;
pub(super) mod handler;
pub(super) mod hedge;
pub(super) mod network;
mod pace;
