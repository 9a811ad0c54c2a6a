//! Metrics of gRPC requests, with the names and labels of go-grpc-prometheus, which etcd uses.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use prometheus::proto::MetricFamily;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts};
use prost_reflect::DescriptorPool;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::codegen::{Body as _, Service};
use tonic::server::NamedService;

use super::gate::RequestGate;
use crate::metrics::{VALID, collect_all};
use crate::service::Consensus;

/// The names of gRPC's status codes in Go, by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

const LABELS: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];

/// The gRPC metrics of one member.
pub(crate) struct GrpcMetrics {
    /// The methods of the API by their paths. Other paths are not counted, so clients cannot create new series.
    methods: HashMap<String, Arc<MethodMetrics>>,
    started: IntCounterVec,
    handled: IntCounterVec,
    durations: HistogramVec,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
}

/// The series of one method, resolved in advance.
struct MethodMetrics {
    labels: [String; 3],
    started: IntCounter,
    handled: [IntCounter; CODES.len()],
    durations: Option<HistogramVec>,
    /// Created by the first request, because most methods are never called.
    duration: OnceLock<Histogram>,
    sent_bytes: IntCounter,
}

impl GrpcMetrics {
    /// Creates all counters at zero, so that `rate()` sees the first error of each kind.
    pub(crate) fn new(records_durations: bool) -> Self {
        let started = Opts::new(
            "grpc_server_started_total",
            "gRPC requests and streams that clients have started.",
        );
        let handled = Opts::new(
            "grpc_server_handled_total",
            "gRPC requests and streams that have ended, by status.",
        );
        let durations = HistogramOpts::new(
            "grpc_server_handling_seconds",
            "Time from the start of a gRPC request or stream to its end.",
        );
        let received = "Bytes of gRPC messages received from clients.";
        let sent = "Bytes of gRPC messages sent to clients.";
        let mut metrics = Self {
            methods: HashMap::new(),
            started: IntCounterVec::new(started, &LABELS).expect(VALID),
            handled: IntCounterVec::new(handled, &[&LABELS[..], &["grpc_code"]].concat()).expect(VALID),
            durations: HistogramVec::new(durations, &LABELS).expect(VALID),
            received_bytes: IntCounter::new("etcd_network_client_grpc_received_bytes_total", received).expect(VALID),
            sent_bytes: IntCounter::new("etcd_network_client_grpc_sent_bytes_total", sent).expect(VALID),
        };
        let pool = DescriptorPool::decode(tribunal_proto::DESCRIPTORS).expect("the descriptors are generated");
        for service in pool
            .services()
            .filter(|service| !service.full_name().starts_with("tribunal."))
        {
            for method in service.methods() {
                let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                    (false, false) => "unary",
                    (true, false) => "client_stream",
                    (false, true) => "server_stream",
                    (true, true) => "bidi_stream",
                };
                let service = service.full_name();
                let name = method.name();
                let series = MethodMetrics {
                    labels: [kind, service, name].map(str::to_owned),
                    started: metrics.started.with_label_values(&[kind, service, name]),
                    handled: CODES.map(|code| metrics.handled.with_label_values(&[kind, service, name, code])),
                    durations: records_durations.then(|| metrics.durations.clone()),
                    duration: OnceLock::new(),
                    sent_bytes: metrics.sent_bytes.clone(),
                };
                metrics.methods.insert(format!("/{service}/{name}"), Arc::new(series));
            }
        }
        metrics
    }

    pub(crate) fn collect(&self) -> Vec<MetricFamily> {
        collect_all(&[
            &self.started,
            &self.handled,
            &self.durations,
            &self.received_bytes,
            &self.sent_bytes,
        ])
    }
}

type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// A request in progress. It is counted as handled when its status is known, or as canceled when it is dropped before.
struct CallTimer {
    method: Arc<MethodMetrics>,
    now: Clock,
    /// `None` once the call is counted.
    began: Option<Duration>,
}

impl CallTimer {
    /// Ends the call if these headers or trailers have its status.
    fn finish_if_status_present(&mut self, headers: &HeaderMap) {
        if let Some(status) = headers.get("grpc-status") {
            self.record_completion(Code::from_bytes(status.as_bytes()));
        }
    }

    fn record_completion(&mut self, code: Code) {
        let Some(began) = self.began.take() else { return };
        let method = &*self.method;
        method.handled[code as usize].inc();
        if let Some(durations) = &method.durations {
            let duration = method
                .duration
                .get_or_init(|| durations.with_label_values(&method.labels));
            duration.observe((self.now)().saturating_sub(began).as_secs_f64());
        }
    }
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        self.record_completion(Code::Cancelled);
    }
}

/// A gRPC service whose requests are counted.
#[derive(Clone)]
pub(super) struct MeteredService<S> {
    service: S,
    metrics: Option<Arc<GrpcMetrics>>,
    now: Clock,
}

impl<S> MeteredService<S> {
    pub(crate) fn new<C: Consensus>(gate: &RequestGate<C>, service: S) -> Self {
        Self {
            service,
            metrics: gate.consensus.metrics().map(|metrics| Arc::clone(metrics.grpc())),
            now: Arc::clone(&gate.now),
        }
    }
}

impl<S: NamedService> NamedService for MeteredService<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for MeteredService<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = !>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = BoxFuture<'static, Result<Response<Body>, !>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), !>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let known = self.metrics.as_ref().and_then(|metrics| {
            let method = metrics.methods.get(request.uri().path())?;
            Some((Arc::clone(method), metrics.received_bytes.clone()))
        });
        let Some((method, received_bytes)) = known else {
            return self.service.call(request).boxed();
        };
        method.started.inc();
        let mut call = CallTimer {
            method,
            began: Some((self.now)()),
            now: Arc::clone(&self.now),
        };
        let response = self.service.call(request.map(|body| {
            Body::new(body.map_frame(move |frame| {
                received_bytes.inc_by(frame.data_ref().map_or(0, |data| data.len() as u64));
                frame
            }))
        }));
        Box::pin(async move {
            let response = response.await?;
            call.finish_if_status_present(response.headers());
            if response.body().is_end_stream() {
                return Ok(response);
            }
            Ok(response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    if let Some(data) = frame.data_ref() {
                        call.method.sent_bytes.inc_by(data.len() as u64);
                    } else if let Some(trailers) = frame.trailers_ref() {
                        call.finish_if_status_present(trailers);
                    }
                    frame
                }))
            }))
        })
    }
}
