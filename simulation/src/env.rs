//! The simulated world as one incarnation of a host sees it.

use std::future::Future;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{CallError, Clock as _, Env, Method, Stream, seeded};
use tribunal_history::Evidence;
use tribunal_history::evidence::Stamped;
use xxhash_rust::xxh3::xxh3_64;

use crate::clock::SimClock;
use crate::disk::SimDisk;
use crate::executor::Kernel;
use crate::host::{Host, HostIncarnation};
use crate::network::{ResponseFuture, SimStream, SimTransport, StreamFuture};
use crate::runtime::SimRuntime;

/// The environment of a host in one incarnation; clones share it.
#[derive(Clone)]
pub struct SimEnv(Arc<EnvInner>);

/// The shared part, since an environment is cloned into nearly every task.
struct EnvInner {
    kernel: Arc<Kernel>,
    owner: HostIncarnation,
    clock: SimClock,
    disk: SimDisk,
    transport: SimTransport,
}

impl SimEnv {
    pub(crate) fn new(kernel: &Arc<Kernel>, owner: HostIncarnation) -> Self {
        Self(Arc::new(EnvInner {
            kernel: Arc::clone(kernel),
            owner,
            clock: SimClock {
                kernel: Arc::clone(kernel),
                host: owner.host,
            },
            disk: SimDisk {
                kernel: Arc::clone(kernel),
                owner,
            },
            transport: SimTransport {
                kernel: Arc::clone(kernel),
                owner,
            },
        }))
    }

    /// Returns the host.
    pub fn host(&self) -> Host {
        self.0.owner.host
    }

    /// Returns the number of earlier incarnations of the host.
    pub fn incarnation(&self) -> u32 {
        self.0.owner.incarnation
    }

    /// Answers calls to this node from now on. The handler gets the caller, the method and the encoded request. Each
    /// call runs in its own task on this node, so that it is completed even if the caller gives up. A node without a
    /// handler refuses calls. Clients of the harness call in the same way as other nodes.
    pub fn serve<H, F>(&self, handler: H)
    where
        H: Fn(Host, Method, Bytes) -> F + Send + Sync + 'static,
        F: Future<Output = Result<Bytes, CallError>> + Send + 'static,
    {
        let handler = move |from, method, body| -> ResponseFuture { Box::pin(handler(from, method, body)) };
        self.0.kernel.serve(self.0.owner, Arc::new(handler));
    }

    /// Accepts ordered streams from now on; each runs in its own task on this node.
    pub fn serve_streams<H, F>(&self, handler: H)
    where
        H: Fn(Host, Method, SimStream) -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let handler = move |from, method, stream| -> StreamFuture { Box::pin(handler(from, method, stream)) };
        self.0.kernel.serve_streams(self.0.owner, Arc::new(handler));
    }
}

impl Env for SimEnv {
    type Runtime = SimRuntime;
    type Disk = SimDisk;
    type Transport = SimTransport;
    type Clock = SimClock;

    fn disk(&self) -> &SimDisk {
        &self.0.disk
    }

    fn transport(&self) -> &SimTransport {
        &self.0.transport
    }

    fn clock(&self) -> &SimClock {
        &self.0.clock
    }

    /// The stream also depends on the host: two nodes with the same label draw different numbers.
    fn rng(&self, stream: Stream) -> ChaCha8Rng {
        let mut label = [0; 16];
        label[..8].copy_from_slice(&self.0.kernel.seed.to_le_bytes());
        label[8..].copy_from_slice(&self.0.owner.host.number().to_le_bytes());
        seeded(xxh3_64(&label), self.0.owner.incarnation, stream)
    }

    /// If the host is to crash at this point, this never returns.
    fn buggify(&self, point: &'static str) -> bool {
        self.0.kernel.buggify(self.0.owner, point)
    }

    fn record(&self, evidence: Evidence) {
        let now = self.0.clock.monotonic();
        let stamped = Stamped {
            time_ns: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
            evidence,
        };
        self.0.kernel.record_evidence(self.0.owner, stamped);
    }

    async fn settle(&self) -> io::Result<()> {
        self.0.kernel.flush_evidence(self.0.owner);
        Ok(())
    }
}
