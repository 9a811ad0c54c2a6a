//! Signed requests on one HTTP connection. A request is sent at most once.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use hyper::{HeaderMap, StatusCode};

use super::settings::Bucket;
use super::sign::CanonicalRequest;
use super::xml;
use crate::net::Stream;
use crate::net::http::HttpConnection;
use crate::{ClientError, Secret};

/// Maximum length of a server's text in an error.
const QUOTE_CHARS_MAX: usize = 200;

type AnyError = Box<dyn Error + Send + Sync>;

/// A request to the bucket.
#[derive(Default)]
pub(super) struct Request {
    method: &'static str,
    /// The name of the object after the run's prefix; `None` for the bucket itself.
    object: Option<String>,
    query: BTreeMap<&'static str, String>,
    headers: BTreeMap<&'static str, String>,
    body: String,
}

impl Request {
    pub(crate) fn for_bucket(method: &'static str) -> Self {
        Self {
            method,
            ..Self::default()
        }
    }

    pub(crate) fn for_object(method: &'static str, name: &str) -> Self {
        Self {
            object: Some(name.to_owned()),
            ..Self::for_bucket(method)
        }
    }

    pub(crate) fn query(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.query.insert(name, value.into());
        self
    }

    /// Adds a header, whose name must be in lowercase.
    pub(crate) fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.insert(name, value.into());
        self
    }

    pub(crate) fn body(self, body: impl Into<String>) -> Self {
        Self {
            body: body.into(),
            ..self
        }
    }
}

/// A successful response.
pub(super) struct Response {
    headers: HeaderMap,
    pub body: String,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

/// The reason why a request did not succeed. No variant contains a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum RequestError {
    #[error("cannot connect to {0}")]
    NotSent(String),
    /// A request that precedes the write itself has failed.
    #[error("cannot prepare the write: {0}")]
    Unprepared(Box<RequestError>),
    #[error("the connection broke: {0}")]
    Broken(String),
    #[error("the response is invalid: {0}")]
    Invalid(&'static str),
    /// `code` is as the server sent it, since redacting a short key could change it. Only `text` may be shown.
    #[error("{status} {text}")]
    Status { status: u16, code: Secret, text: String },
}

impl RequestError {
    /// Returns the HTTP status and S3's error code, if the server responded.
    pub(crate) fn status(&self) -> Option<(u16, &str)> {
        match self {
            Self::Status { status, code, .. } => Some((*status, code.expose())),
            _ => None,
        }
    }
}

/// A client of one bucket.
pub(super) struct BucketClient {
    pub bucket: Arc<Bucket>,
    link: Option<HttpConnection>,
}

impl BucketClient {
    pub(crate) fn new(bucket: Arc<Bucket>) -> Self {
        Self { bucket, link: None }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.link.is_some()
    }

    pub(crate) async fn connect(&mut self) -> Result<(), RequestError> {
        self.link = Some(self.take_connection().await?);
        Ok(())
    }

    /// Returns the connection, or a new one if the server has closed it since the last request.
    async fn take_connection(&mut self) -> Result<HttpConnection, RequestError> {
        if let Some(link) = self.link.take().and_then(HttpConnection::if_open) {
            return Ok(link);
        }
        let bucket = &self.bucket;
        let open = async {
            let socket: Stream = Box::new(bucket.endpoint.dial(&bucket.host, bucket.port).await?);
            let stream = match &bucket.tls {
                Some(tls) => tls.handshake(&bucket.host, socket).await?.stream,
                None => socket,
            };
            Ok::<_, AnyError>(HttpConnection::new(stream).await?)
        };
        let failed = |error| RequestError::NotSent(format!("{}: {error}", bucket.authority));
        open.await.map_err(failed)
    }

    pub(crate) async fn send(&mut self, request: Request) -> Result<Response, RequestError> {
        let request = self.build_http_request(request)?;
        let sent = self.take_connection().await?.send(request).await;
        let (response, link) = sent.map_err(|error| RequestError::Broken(error.to_string()))?;
        self.link = link;

        let (head, body) = response.into_parts();
        let body = String::from_utf8_lossy(&body).into_owned();
        if !head.status.is_success() {
            return Err(self.status_error(head.status, &body));
        }
        let headers = head.headers;
        Ok(Response { headers, body })
    }

    fn build_http_request(&self, request: Request) -> Result<hyper::Request<Bytes>, RequestError> {
        let bucket = &self.bucket;
        let path = match &request.object {
            Some(object) => format!("{}/{}{object}", bucket.path, bucket.prefix),
            None if bucket.path.is_empty() => "/".to_owned(),
            None => bucket.path.clone(),
        };
        let mut canonical = CanonicalRequest {
            method: request.method,
            path: &path,
            query: &request.query,
            headers: request.headers,
            body: &request.body,
        };
        canonical.headers.insert("host", bucket.authority.clone());
        if let Some(credentials) = &bucket.credentials {
            canonical.sign(credentials, &bucket.region, jiff::Timestamp::now());
        }
        if matches!(request.method, "PUT" | "POST") {
            // hyper leaves it out for an empty body, which some servers reject.
            canonical
                .headers
                .insert("content-length", request.body.len().to_string());
        }
        let uri = match canonical.encoded_path_and_query() {
            (path, query) if query.is_empty() => path,
            (path, query) => format!("{path}?{query}"),
        };
        let builder = hyper::Request::builder().method(request.method).uri(uri);
        let builder =
            (canonical.headers.into_iter()).fold(builder, |builder, (name, value)| builder.header(name, value));
        builder.body(request.body.into()).map_err(|_| {
            let authority = &bucket.authority;
            RequestError::NotSent(format!("{authority}: the key or the region has a control character"))
        })
    }

    /// Sends a request whose response can have the status 200 and still be an error.
    pub(crate) async fn send_expecting_element(
        &mut self,
        request: Request,
        result: &str,
    ) -> Result<Response, RequestError> {
        let response = self.send(request).await?;
        match xml::element_contents(&response.body, result) {
            Some(found) if !found.is_empty() => Ok(response),
            _ => Err(self.status_error(StatusCode::OK, &response.body)),
        }
    }

    pub(crate) fn status_error(&self, status: StatusCode, body: &str) -> RequestError {
        let code = xml::first_element_text(body, "Code")
            .unwrap_or_else(|| status.canonical_reason().unwrap_or_default().to_owned());
        let message = xml::first_element_text(body, "Message").filter(|message| !message.is_empty());
        RequestError::Status {
            status: status.as_u16(),
            text: self
                .sanitize_server_text(&message.map_or_else(|| code.clone(), |message| format!("{code}: {message}"))),
            code: Secret::new(code),
        }
    }

    /// Makes a server's text fit for a message or the history.
    pub(crate) fn sanitize_server_text(&self, text: &str) -> String {
        let text = self.bucket.redact(text);
        let printable = text.chars().map(|c| if c.is_control() { ' ' } else { c });
        printable.take(QUOTE_CHARS_MAX).collect()
    }

    /// Describes a step outside the workload that failed.
    pub(crate) fn to_client_error(&self, step: &str, error: &RequestError) -> ClientError {
        let hint = match (error.status(), &self.bucket.credentials) {
            (Some((401 | 403, _)), None) => {
                "; no credentials were found, so set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            }
            (Some((301 | 307, _) | (_, "AuthorizationHeaderMalformed")), _) => "; check the region and the endpoint",
            (Some((_, "NoSuchBucket")), _) => "; create the bucket first",
            _ => "",
        };
        ClientError::Server(format!(
            "cannot {step} in the bucket {}: {error}{hint}",
            self.bucket.name
        ))
    }
}
