//! Calls between members: sending, pacing and handling them. The messages are in [`super::wire`].
//! All of them go through `boundary`, which keeps a restored cluster apart from the one that it replaces.
//!
//! A deadline only detects lost messages. It must never discard work that a slow link would have completed.
//!
//! | Calls | Deadline |
//! |---|---|
//! | Entries and snapshots | They travel in pieces, whose size and timeout adapt to the link (`pace`). |
//! | Entries for a release without pieces | It grows with the message, and doubles each time that it expires. |
//! | Installing a snapshot | A repeated request waits for the installation that is in progress. |
//! | Heartbeats, read indexes and lease queries | They are hedged (`hedge`). |
//! | Connecting and joining | Attempts get longer. Short ones continue beside them, to notice the end of a partition. |
//! | Forwarded writes and membership changes | The client's deadline. They are never repeated. |
//! | Votes | Two election timeouts. After a slow sync of its vote, a member also delays its next election. |
//! | Other calls, which are all small | One election timeout. |

pub(super) mod assembly;
pub(super) mod boundary;
mod channel;
pub(super) mod handler;
pub(super) mod hedge;
pub(super) mod network;
mod pace;
pub(super) mod silence;
