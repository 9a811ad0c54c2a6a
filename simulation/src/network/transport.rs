//! The connection of a host to the nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tribunal_env::{CallError, Method, Transport};
use tribunal_history::MemberId;

use super::stream::SimStream;
use crate::executor::{Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::runtime::timeout_on_host_clock;

/// Time limit for accepting a stream: longer than any delay except that of a stuck link.
const OPENING_MAX: Duration = Duration::from_secs(1);

/// The transport of a host in one incarnation.
#[derive(Clone)]
pub struct SimTransport {
    pub(crate) kernel: Arc<Kernel>,
    pub(crate) owner: HostIncarnation,
}

impl SimTransport {
    fn route_to(&self, to: MemberId) -> Result<Host, CallError> {
        if !self.kernel.state().is_alive(self.owner) {
            self.kernel.report_action_after_crash(self.owner, "send");
            return Err(CallError::Refused("the process is gone".to_owned()));
        }
        let node = lock(&self.kernel.network).members.get(&to).copied();
        node.map(Host::Node)
            .ok_or_else(|| CallError::Refused(format!("{to} is not a member")))
    }
}

impl Transport for SimTransport {
    type Stream = SimStream;

    async fn call(&self, to: MemberId, method: Method, body: Bytes, within: Duration) -> Result<Bytes, CallError> {
        let host = self.route_to(to)?;
        let answer = self.kernel.call(self.owner.host, (host, to), method, body);
        timeout_on_host_clock(&self.kernel, self.owner.host, within, answer)
            .await
            .unwrap_or_else(|_| Err(CallError::TimedOut(format!("timed out after {within:?}"))))
    }

    fn members(&self) -> Vec<MemberId> {
        lock(&self.kernel.network).members.keys().copied().collect()
    }

    async fn stream(&self, to: MemberId, method: Method) -> Result<SimStream, CallError> {
        let host = self.route_to(to)?;
        let opening = self.kernel.open_stream(self.owner, host, method);
        timeout_on_host_clock(&self.kernel, self.owner.host, OPENING_MAX, opening)
            .await
            .unwrap_or_else(|_| Err(CallError::TimedOut(format!("not accepted within {OPENING_MAX:?}"))))
    }
}
