//! Reads a history on another thread while it is checked.

use std::sync::mpsc::{channel, sync_channel};
use std::thread;

use tribunal_history::EventView;
use tribunal_history::binary::{Batch, BinaryError, Reader};

/// Number of batches that are read ahead: enough to cover short delays of either thread.
const AHEAD: usize = 4;

/// Passes all remaining events in `reader` to `look`, in order, while another thread reads ahead.
pub fn read_ahead<E: From<BinaryError>>(
    reader: &mut Reader,
    mut look: impl FnMut(EventView<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let (read, batches) = sync_channel::<Result<Batch, BinaryError>>(AHEAD);
    let (used, spare) = channel::<Batch>();
    thread::scope(|scope| {
        scope.spawn(move || {
            loop {
                let mut batch = spare.try_recv().unwrap_or_default();
                let result = reader.next_batch(&mut batch).map(|()| batch);
                let is_over = result.as_ref().is_ok_and(Batch::is_empty) || result.is_err();
                // The receiver is gone if `look` returned an error.
                if read.send(result).is_err() || is_over {
                    return;
                }
            }
        });
        for batch in batches {
            let batch = batch?;
            batch.views().try_for_each(&mut look)?;
            let _ = used.send(batch);
        }
        Ok(())
    })
}
