//! Joins the pieces of large appends.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::consensus::wire::{AppendPiece, MESSAGE_BYTES_MAX};

/// One message from the leader, and one from a deposed leader or a delayed duplicate, which must not displace it.
const MESSAGES_MAX: usize = 2;

/// The messages that are being received, the most recently extended one last.
#[derive(Default)]
pub(in crate::consensus) struct MessageAssembler(Mutex<Vec<(u128, BufferedMessage)>>);

enum BufferedMessage {
    Partial(Vec<u8>),
    /// Kept for a sender that misses the response, and repeats only the last piece.
    Complete(Bytes),
}

/// The state of a message after one of its pieces.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::consensus) enum AssemblyProgress {
    /// The number of bytes received so far.
    Partial(u64),
    Complete(Bytes),
}

/// A piece that ends outside its message, or whose message is too long.
#[derive(Debug, thiserror::Error)]
#[error("invalid piece up to byte {end} of {length}")]
pub(in crate::consensus) struct InvalidPiece {
    end: u64,
    length: u64,
}

impl MessageAssembler {
    /// Adds a piece. Pieces may be lost, repeated or reordered, and may overlap.
    ///
    /// # Errors
    /// The message is too long, or the piece is outside of it.
    pub(crate) fn add_piece(&self, piece: &AppendPiece) -> Result<AssemblyProgress, InvalidPiece> {
        let end = piece.offset.saturating_add(piece.bytes.len() as u64);
        if piece.length > MESSAGE_BYTES_MAX as u64 || end > piece.length {
            return Err(InvalidPiece {
                end,
                length: piece.length,
            });
        }

        let mut messages = self.lock();
        let mut message = match messages.iter().position(|(content, _)| *content == piece.content) {
            Some(index) => messages.remove(index).1,
            None if piece.offset == 0 => BufferedMessage::Partial(Vec::new()),
            None => return Ok(AssemblyProgress::Partial(0)),
        };
        if let BufferedMessage::Partial(received) = &mut message {
            let length = received.len() as u64;
            if (piece.offset..end).contains(&length) {
                received.extend_from_slice(&piece.bytes[(length - piece.offset) as usize..]);
            }
            if received.len() as u64 >= piece.length {
                message = BufferedMessage::Complete(std::mem::take(received).into());
            }
        }
        let state = match &message {
            BufferedMessage::Partial(received) => AssemblyProgress::Partial(received.len() as u64),
            BufferedMessage::Complete(body) => AssemblyProgress::Complete(body.clone()),
        };

        if messages.len() == MESSAGES_MAX {
            messages.remove(0);
        }
        messages.push((piece.content, message));
        Ok(state)
    }

    /// Frees the complete messages, once the leader has moved on to other entries.
    pub(crate) fn release_complete(&self) {
        self.lock()
            .retain(|(_, message)| matches!(message, BufferedMessage::Partial(_)));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(u128, BufferedMessage)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LENGTH: u64 = 40;

    fn body(content: u8) -> Bytes {
        (0..LENGTH as u8).map(|byte| byte ^ (content << 6)).collect()
    }

    fn piece(content: u8, offset: u64, bytes: u64) -> AppendPiece {
        AppendPiece {
            content: content.into(),
            length: LENGTH,
            offset,
            bytes: body(content).slice(offset as usize..LENGTH.min(offset + bytes) as usize),
        }
    }

    proptest! {
        /// Between any two pieces of message 0, a stray piece of it or of another message arrives.
        #[test]
        fn stray_pieces_neither_corrupt_nor_restart_a_message(
            strays in prop::collection::vec((0..4_u8, 0..LENGTH, 1..LENGTH), LENGTH as usize),
            bytes in 1..LENGTH,
        ) {
            let assembly = MessageAssembler::default();
            let mut offset = 0;
            for (content, stray_offset, stray_bytes) in strays {
                let stray = assembly.add_piece(&piece(content, stray_offset / 2, stray_bytes)).expect("valid");
                prop_assert!(matches!(stray, AssemblyProgress::Partial(_)) || stray == AssemblyProgress::Complete(body(content)));

                match assembly.add_piece(&piece(0, offset, bytes)).expect("valid") {
                    AssemblyProgress::Partial(received) => {
                        prop_assert!(received > offset);
                        offset = received;
                    }
                    AssemblyProgress::Complete(message) => prop_assert_eq!(message, body(0)),
                }
            }
        }
    }

    #[test]
    fn rejects_invalid_lengths() {
        for (length, offset) in [(u64::MAX, 0), (3, 0), (LENGTH, u64::MAX)] {
            let invalid = AppendPiece {
                length,
                offset,
                ..piece(0, 0, 4)
            };
            assert!(MessageAssembler::default().add_piece(&invalid).is_err());
        }
    }
}
