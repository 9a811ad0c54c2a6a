//! The thread that syncs one file.
//!
//! tokio's pool of blocking threads wakes a thread while it holds a lock that this thread needs. On a busy core, that
//! doubles the context switches of each sync. Syncing on the caller's thread would be cheaper still, but a stalled disk
//! would then stop heartbeats and reads too.

use std::fs::File;
use std::io;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::Instant;

use prometheus::Histogram;
use tokio::sync::oneshot;

type SyncRequest = (Arc<File>, oneshot::Sender<io::Result<()>>);

/// A thread that starts with the first sync, and ends when this is dropped.
pub(super) struct SyncThread {
    requests: Mutex<Option<mpsc::Sender<SyncRequest>>>,
    durations: Option<Histogram>,
}

impl SyncThread {
    pub(super) fn new(durations: Option<Histogram>) -> Self {
        Self {
            requests: Mutex::default(),
            durations,
        }
    }

    /// Calls `fdatasync`, and returns its result.
    pub(super) async fn sync_data(&self, file: Arc<File>) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.submit((file, done))?;
        result.await.map_err(io::Error::other)?
    }

    fn submit(&self, request: SyncRequest) -> io::Result<()> {
        let mut slot = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let requests = match &mut *slot {
            Some(requests) => requests,
            None => slot.insert(self.start()?),
        };
        requests.send(request).map_err(io::Error::other)
    }

    fn start(&self) -> io::Result<mpsc::Sender<SyncRequest>> {
        let (sender, requests) = mpsc::channel::<SyncRequest>();
        let durations = self.durations.clone();
        std::thread::Builder::new().name("sync".to_owned()).spawn(move || {
            for (file, done) in requests {
                let began = Instant::now();
                let result = file.sync_data();
                if let (Some(durations), Ok(())) = (&durations, &result) {
                    durations.observe(began.elapsed().as_secs_f64());
                }
                // The caller may be gone.
                let _ = done.send(result);
            }
        })?;
        Ok(sender)
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[tokio::test]
    async fn each_sync_returns_its_own_result() {
        let thread = SyncThread::new(None);
        let file = Arc::new(tempfile::tempfile().expect("a file"));
        let (pipe, _) = io::pipe().expect("a pipe");
        thread.sync_data(Arc::clone(&file)).await.expect("a file can be synced");
        let failed = thread.sync_data(Arc::new(OwnedFd::from(pipe).into())).await;
        assert_eq!(failed.expect_err("a pipe cannot").kind(), io::ErrorKind::InvalidInput);
        thread.sync_data(file).await.expect("the thread still works");
    }
}
