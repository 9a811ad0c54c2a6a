//! The client of S3's API. A run creates only objects whose names start with its own unique name.

mod http;
mod objects;
mod probe;
mod session;
mod settings;
mod sign;
#[cfg(test)]
mod tests;
mod writes;
mod xml;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;

use self::http::{BucketClient, Request};
use self::objects::PAGE_SIZE_MAX;
use self::session::{Session, SharedSessionState};
use self::settings::Bucket;
use crate::{Api, ClientError, Connection, Endpoint, EnvVarLookup, Options, ServerProfile, Service, Setup};

pub(crate) static API: Api = Api {
    name: "s3",
    schemes: &["s3"],
    node_url: "s3://tribunal?endpoint=http://{client}",
    workloads: &[
        ("register", &["read", "write", "cas", "create", "remove", "remove-if"]),
        ("listing", &["add", "remove", "list"]),
    ],
    rate: 200.0,
    keys: 10,
    clients: 8,
    open: |endpoints, options| open_service(endpoints, options, &|name| std::env::var(name).ok()),
};

/// The object with which permissions and conditional writes are tried.
const PROBE: &str = "probe";

/// Number of failed requests after which the cleanup gives up, and the pause after each.
const CLEANUP_FAILURES_MAX: u32 = 10;
const CLEANUP_PAUSE: Duration = Duration::from_millis(500);

/// Maximum number of listings in one cleanup, so that it ends even if deletes have no effect.
const CLEANUP_ROUNDS_MAX: u32 = 2_000;

fn open_service(
    endpoints: Vec<Endpoint>,
    options: &Options,
    environment: EnvVarLookup<'_>,
) -> Result<Arc<dyn Service>, ClientError> {
    // The user's profile is for a real account, not for nodes that the run has started.
    let of_nodes = |name: &str| environment(name).filter(|_| name.ends_with("ACCESS_KEY") || name.ends_with("KEY_ID"));
    let environment: EnvVarLookup<'_> = if options.owns_servers { &of_nodes } else { environment };
    let bucket = |endpoint| Bucket::new(endpoint, &options.name, environment).map(Arc::new);
    let buckets: Vec<_> = endpoints.into_iter().map(bucket).collect::<Result<_, _>>()?;
    let first = buckets
        .first()
        .ok_or_else(|| ClientError::Setting("there is no S3 server".to_owned()))?;
    if buckets
        .iter()
        .any(|other| (&other.name, &other.prefix) != (&first.name, &first.prefix))
    {
        return Err(ClientError::Setting(
            "all URLs must have the same bucket and prefix".to_owned(),
        ));
    }
    let is_conditional = match first.endpoint.url.parameter("conditional") {
        None | Some("on") => true,
        Some("off") => false,
        Some(_) => return Err(ClientError::Setting("`conditional` must be on or off".to_owned())),
    };
    Ok(Arc::new(S3Service {
        buckets,
        options: options.clone(),
        is_conditional,
        shared: Arc::default(),
        has_written: AtomicBool::new(false),
        has_versions: AtomicBool::new(false),
    }))
}

/// The endpoints of one bucket. The first must accept writes.
struct S3Service {
    buckets: Vec<Arc<Bucket>>,
    options: Options,
    is_conditional: bool,
    shared: Arc<SharedSessionState>,
    has_written: AtomicBool,
    /// True if the bucket keeps old versions, which the cleanup must delete one by one.
    has_versions: AtomicBool,
}

impl S3Service {
    fn bucket_client(&self, endpoint: usize) -> BucketClient {
        BucketClient::new(Arc::clone(&self.buckets[endpoint]))
    }

    /// Writes and reads the probe. Returns the name of the server.
    async fn write_probe(&self, http: &mut BucketClient) -> Result<String, ClientError> {
        let had_written = self.has_written.swap(true, Ordering::SeqCst);
        let written = http.send(Request::for_object("PUT", PROBE).body(PROBE)).await;
        if written
            .as_ref()
            .is_err_and(|error| matches!(error.status(), Some((403 | 404, _))))
        {
            self.has_written.store(had_written, Ordering::SeqCst);
        }
        let written = written.map_err(|error| http.to_client_error("write an object", &error))?;
        let has_version = written.header("x-amz-version-id").is_some_and(|id| id != "null");
        self.has_versions.fetch_or(has_version, Ordering::SeqCst);
        let read = http.send(Request::for_object("GET", PROBE)).await;
        // If the probe is not visible yet, the workload will show that.
        match read.err().filter(|error| error.status() != Some((404, "NoSuchKey"))) {
            Some(error) => Err(http.to_client_error("read an object", &error)),
            None => Ok(http.sanitize_server_text(written.header("server").unwrap_or("S3"))),
        }
    }

    /// Finds the reasons why a run could not clean up, as far as that is possible without writing.
    async fn check_cleanup_possible(&self, http: &mut BucketClient) -> Result<(), ClientError> {
        // Not every server or user can report these settings.
        let lock = http.send(Request::for_bucket("GET").query("object-lock", "")).await;
        if lock.is_ok_and(|lock| lock.body.contains("<DefaultRetention>")) {
            let text =
                "the bucket has a default retention period, so the run could not delete its objects; use another one";
            return Err(ClientError::Server(text.to_owned()));
        }
        // A bucket whose versioning is suspended returns no version, but still keeps delete markers.
        let versioning = http.send(Request::for_bucket("GET").query("versioning", "")).await;
        let status = versioning
            .ok()
            .and_then(|response| xml::first_element_text(&response.body, "Status"));
        let result = match status.as_deref() {
            Some("Enabled" | "Suspended") => {
                self.has_versions.store(true, Ordering::SeqCst);
                // There are none yet, so this only lists them.
                http.delete_versions().await.map(drop)
            }
            // If versioning is unknown, this may leave a delete marker. The next write then reveals the versions.
            _ => http.delete(PROBE).await,
        };
        result.map_err(|error| http.to_client_error("delete objects", &error))
    }

    async fn set_up_bucket(&self) -> Result<ServerProfile, ClientError> {
        let mut http = self.bucket_client(0);
        if self.options.owns_servers {
            // It may exist already, in which case servers differ in their response.
            if let Err(error) = http.send(Request::for_bucket("PUT")).await
                && http.list_objects(PROBE, PAGE_SIZE_MAX).await.is_err()
            {
                return Err(http.to_client_error("create objects", &error));
            }
        } else {
            self.check_cleanup_possible(&mut http).await?;
        }
        let server = self.write_probe(&mut http).await?;
        let mut setup = Setup {
            server,
            ..Setup::default()
        };
        let mut profile = ServerProfile::default();
        if self.options.workload == "register" {
            let methods =
                probe::probe_conditional_writes(&mut http, self.is_conditional, &self.shared.uploads, &mut setup)
                    .await?;
            self.shared.methods.get_or_init(|| methods);
            profile.has_exact_conditions = ["cas", "create"]
                .iter()
                .any(|function| !setup.unsupported.contains(function));
        }
        if !self.options.owns_servers {
            profile
                .notices
                .extend(http.describe_leftover_objects(&self.options.name).await);
            profile.notices.push(format!("objects: {}*", http.bucket.prefix));
        }
        Ok(ServerProfile { setup, ..profile })
    }

    /// Deletes what a listing shows until it is empty, because a write that timed out may arrive in between.
    async fn delete_run_data(&self, http: &mut BucketClient) -> Result<(), ClientError> {
        let mut failures = 0;
        for _ in 0..CLEANUP_ROUNDS_MAX {
            let result = match self.has_versions.load(Ordering::SeqCst) {
                true => http.delete_versions().await,
                false => http.delete_objects().await,
            };
            match result {
                Ok(0) => return Ok(()),
                Ok(_) => {}
                // Garage gives each write a version, but keeps only the last one and cannot list them.
                Err(error)
                    if matches!(error.status(), Some((501, _))) && self.has_versions.swap(false, Ordering::SeqCst) => {}
                Err(error) if failures == CLEANUP_FAILURES_MAX || matches!(error.status(), Some((200..500, _))) => {
                    return Err(http.to_client_error("delete objects", &error));
                }
                Err(_) => {
                    failures += 1;
                    tokio::time::sleep(CLEANUP_PAUSE).await;
                }
            }
        }
        Err(ClientError::Server("deleted objects are still listed".to_owned()))
    }
}

impl Service for S3Service {
    fn check(&self) -> BoxFuture<'_, Result<String, ClientError>> {
        Box::pin(async {
            for mut http in (0..self.buckets.len()).map(|endpoint| self.bucket_client(endpoint)) {
                let listed = http.list_objects("", PAGE_SIZE_MAX).await;
                listed.map_err(|error| http.to_client_error("list objects", &error))?;
            }
            let mut http = self.bucket_client(0);
            self.check_cleanup_possible(&mut http).await?;
            let server = self.write_probe(&mut http).await;
            self.tear_down().await.map_err(|error| {
                ClientError::Server(format!("{error}; remove the object {}{PROBE}", http.bucket.prefix))
            })?;
            server
        })
    }

    fn set_up(&self) -> BoxFuture<'_, Result<Setup, ClientError>> {
        Box::pin(async { Ok(self.set_up_bucket().await?.setup) })
    }

    fn set_up_with_profile(&self) -> BoxFuture<'_, Result<ServerProfile, ClientError>> {
        Box::pin(self.set_up_bucket())
    }

    fn tear_down(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async {
            let mut result = Ok(());
            for endpoint in (0..self.buckets.len()).filter(|_| self.has_written.load(Ordering::SeqCst)) {
                let mut http = self.bucket_client(endpoint);
                let aborted = http.abort_uploads(&self.shared.uploads).await;
                let aborted = aborted.map_err(|error| http.to_client_error("abort multipart uploads", &error));
                result = result.and(self.delete_run_data(&mut http).await).and(aborted);
            }
            result
        })
    }

    fn connect(&self, endpoint: usize, _: Option<u32>) -> BoxFuture<'_, Result<Box<dyn Connection>, ClientError>> {
        Box::pin(async move {
            let mut http = self.bucket_client(endpoint);
            let connected = http.connect().await;
            connected.map_err(|error| ClientError::Server(error.to_string()))?;
            Ok(Box::new(Session::new(http, Arc::clone(&self.shared))) as _)
        })
    }
}
