//! The [`Env`] of a real process.

use std::future::Future;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::sync::Arc;

use openraft_rt_tokio::TokioRuntime;
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinError;
use tribunal_env::{Env, Stream, seeded};
use tribunal_history::Evidence;
use tribunal_history::evidence::Stamped;

use super::clock::{RealClock, UnskewedClock};
use super::disk::AnyDisk;
use super::evidence::EvidenceFile;
use super::transport::GrpcTransport;

/// The real environment of one member; clones share it.
#[derive(Clone)]
pub struct RealEnv {
    inner: Arc<Inner>,
}

struct Inner {
    disk: AnyDisk,
    transport: GrpcTransport,
    clock: RealClock,
    evidence: Option<EvidenceFile>,
    evidence_clock: UnskewedClock,
    seed: u64,
    incarnation: u32,
}

impl RealEnv {
    /// Creates an environment. Without a seed, one is drawn from the system.
    pub fn new(
        disk: AnyDisk,
        transport: GrpcTransport,
        evidence: Option<EvidenceFile>,
        seed: Option<u64>,
        incarnation: u32,
    ) -> Self {
        let seed = seed.unwrap_or_else(|| RandomState::new().build_hasher().finish());
        Self {
            inner: Arc::new(Inner {
                disk,
                transport,
                clock: RealClock::new(),
                evidence,
                evidence_clock: UnskewedClock::new(),
                seed,
                incarnation,
            }),
        }
    }

    /// Writes evidence for which no reply waits.
    pub(super) fn flush_evidence(&self) -> io::Result<()> {
        self.inner.evidence.as_ref().map_or(Ok(()), EvidenceFile::flush)
    }
}

impl Env for RealEnv {
    type Runtime = TokioRuntime;
    type Disk = AnyDisk;
    type Transport = GrpcTransport;
    type Clock = RealClock;

    fn disk(&self) -> &AnyDisk {
        &self.inner.disk
    }

    fn transport(&self) -> &GrpcTransport {
        &self.inner.transport
    }

    fn clock(&self) -> &RealClock {
        &self.inner.clock
    }

    fn rng(&self, stream: Stream) -> ChaCha8Rng {
        seeded(self.inner.seed, self.inner.incarnation, stream)
    }

    fn buggify(&self, _point: &'static str) -> bool {
        false
    }

    fn record(&self, evidence: Evidence) {
        if let Some(file) = &self.inner.evidence {
            let time_ns = u64::try_from(self.inner.evidence_clock.now().as_nanos()).unwrap_or(u64::MAX);
            file.record(&Stamped { time_ns, evidence });
        }
    }

    fn settle(&self) -> impl Future<Output = io::Result<()>> + Send {
        std::future::ready(self.flush_evidence())
    }

    /// A task that only wakes itself would run dozens of times before tokio polls the network again.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        tokio::task::yield_now()
    }

    async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        match tokio::task::spawn_blocking(work)
            .await
            .map_err(JoinError::try_into_panic)
        {
            Ok(result) => result,
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            // The runtime is shutting down, and is about to drop this task too.
            Err(Err(_)) => std::future::pending().await,
        }
    }
}
