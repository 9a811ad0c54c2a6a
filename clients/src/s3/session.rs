//! The requests of the workloads, as requests to S3.
//!
//! | request | S3 |
//! |---|---|
//! | `read`, `write`, `remove` | `GET`, `PUT`, `DELETE` |
//! | `cas` | `PUT` with `If-Match` |
//! | `create` | `PUT` with `If-None-Match: *` |
//! | `remove-if` | `DELETE` with `If-Match` |
//! | `add`, `list` | `PUT`, `ListObjectsV2` |
//!
//! Some writes are copies or multipart uploads instead, if the server supports them with their condition.
//!
//! An ETag is often a hash of the content. It identifies one write here only because the workloads write unique values.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use futures_util::future::BoxFuture;
use tribunal_maelstrom::{Body, ErrorCode, Value};

use super::http::{BucketClient, Request, RequestError, Response};
use super::objects::PAGE_SIZE_MAX;
use super::writes::{Condition, OpenUploads, WriteMethod};
use crate::Connection;

/// The start of the names of the objects in `listing`.
const ELEMENT: &str = "element-";

/// The page size of every other listing. It is small, so that continuation is tested too.
const SHORT_PAGE: u32 = 16;

/// The number of ETags that are kept for each object.
const TAGS_MAX: usize = 64;

/// One write in this many uses each of the other methods. They take several requests.
const OTHER_METHOD_PERIOD: u64 = 12;

/// The state that the connections of a run share. A connection does not outlive a rejected write.
#[derive(Default)]
pub(super) struct SharedSessionState {
    /// The recent values of each object with their ETags. They remain after a delete, so that old ones are tried too.
    tags: Mutex<HashMap<String, VecDeque<(Value, String)>>>,
    /// The other methods that the server supports, each with the header of a condition or with none.
    pub methods: OnceLock<Vec<(WriteMethod, Option<&'static str>)>>,
    pub uploads: OpenUploads,
}

impl SharedSessionState {
    fn lock_etags(&self) -> MutexGuard<'_, HashMap<String, VecDeque<(Value, String)>>> {
        self.tags.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cached_etag(&self, name: &str, value: &Value) -> Option<String> {
        let tags = self.lock_etags();
        let found = tags.get(name)?.iter().find(|(own, _)| own == value);
        found.map(|(_, tag)| tag.clone())
    }

    fn cache_etag(&self, name: &str, value: &Value, response: &Response) {
        let Some(tag) = response.header("etag") else { return };
        let mut tags = self.lock_etags();
        let recent = tags.entry(name.to_owned()).or_default();
        recent.retain(|(own, _)| own != value);
        recent.push_front((value.clone(), tag.to_owned()));
        recent.truncate(TAGS_MAX);
    }

    /// Chooses the method of a write from its value, which is unique.
    fn choose_write_method(&self, value: &Value, condition: Option<&Condition>) -> WriteMethod {
        // The values of one client are evenly spaced, so they are scrambled first.
        let scrambled = value.as_u64().unwrap_or(0).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        let drawn = WriteMethod::OTHERS
            .get((scrambled % OTHER_METHOD_PERIOD) as usize)
            .copied();
        let header = condition.map(|condition| condition.header);
        let is_supported =
            |method: &WriteMethod| self.methods.get().is_some_and(|all| all.contains(&(*method, header)));
        drawn.filter(is_supported).unwrap_or(WriteMethod::Put)
    }
}

/// The connection of one client.
pub(super) struct Session {
    http: BucketClient,
    shared: Arc<SharedSessionState>,
    has_short_pages: bool,
}

/// Returns the error response for a request that may have changed the bucket.
fn write_error_response(error: RequestError) -> Body {
    let code = match (&error, error.status()) {
        (RequestError::NotSent(_) | RequestError::Unprepared(_), _) => ErrorCode::TEMPORARILY_UNAVAILABLE,
        (_, Some((412, _) | (200, "PreconditionFailed"))) => ErrorCode::PRECONDITION_FAILED,
        (_, Some((409, "ConditionalRequestConflict"))) => ErrorCode::TXN_CONFLICT,
        (_, Some((404, "NoSuchKey"))) => ErrorCode::KEY_DOES_NOT_EXIST,
        (_, Some((403 | 404, _))) => ErrorCode::MALFORMED_REQUEST,
        // A server may fail or shed load after it has stored the object.
        _ => ErrorCode::CRASH,
    };
    Body::error(code, error.to_string())
}

/// Returns the error response for a request that changes nothing. Only `NoSuchKey` says that an object is absent: a
/// missing bucket or a proxy also causes a 404.
fn read_error_response(error: RequestError) -> Body {
    let code = match error.status() {
        Some((404, "NoSuchKey")) => ErrorCode::KEY_DOES_NOT_EXIST,
        _ => ErrorCode::TEMPORARILY_UNAVAILABLE,
    };
    Body::error(code, error.to_string())
}

impl Session {
    pub(crate) fn new(http: BucketClient, shared: Arc<SharedSessionState>) -> Self {
        Self {
            http,
            shared,
            has_short_pages: false,
        }
    }

    async fn perform_request(&mut self, request: &Body) -> Result<Body, Body> {
        let kind = request.kind().unwrap_or_default();
        let field = |name| request.get(name).cloned().unwrap_or_default();
        let name = match field("key") {
            Value::String(key) => key.replace('/', "-"),
            _ => format!("{ELEMENT}{}", field("element")),
        };
        let response = Body::of_type(&format!("{kind}_ok"));
        match kind {
            "read" => return Ok(response.with("value", self.get(&name).await?)),
            "list" => return Ok(response.with("value", self.list().await?)),
            "write" => self.write(&name, &field("value"), None).await?,
            "create" => {
                self.write(&name, &field("value"), Some(&Condition::if_absent()))
                    .await?
            }
            "cas" => {
                let condition = self.condition_for_value(&name, &field("from")).await?;
                self.write(&name, &field("to"), Some(&condition)).await?;
            }
            "remove-if" => {
                let condition = self.condition_for_value(&name, &field("from")).await?;
                let request = Request::for_object("DELETE", &name).with_condition(Some(&condition));
                self.http.send(request).await.map_err(write_error_response)?;
            }
            "add" => {
                let request = Request::for_object("PUT", &name).body("element");
                self.http.send(request).await.map_err(write_error_response)?;
            }
            "remove" => self.http.delete(&name).await.map_err(write_error_response)?,
            // The bucket may not exist yet.
            "ready" => match self.http.list_objects(ELEMENT, PAGE_SIZE_MAX).await {
                Err(error) if error.status().is_none_or(|(status, _)| status >= 500) => {
                    return Err(read_error_response(error));
                }
                _ => {}
            },
            _ => return Err(Body::error(ErrorCode::NOT_SUPPORTED, format!("S3 has no `{kind}`"))),
        }
        Ok(response)
    }

    /// Parses a number. Anything else stays text, so that the checker reports it as a value that was never written.
    fn parse_stored_value(&self, text: &str) -> Value {
        text.parse::<i64>()
            .map_or_else(|_| self.http.sanitize_server_text(text).into(), Value::from)
    }

    async fn get(&mut self, name: &str) -> Result<Value, Body> {
        let response = self
            .http
            .send(Request::for_object("GET", name))
            .await
            .map_err(read_error_response)?;
        let value = self.parse_stored_value(&response.body);
        self.shared.cache_etag(name, &value, &response);
        Ok(value)
    }

    async fn write(&mut self, name: &str, value: &Value, condition: Option<&Condition>) -> Result<(), Body> {
        let method = self.shared.choose_write_method(value, condition);
        let content = value.to_string();
        let written = self.http.write(method, name, &content, condition, &self.shared.uploads);
        let response = written.await.map_err(write_error_response)?;
        // The other methods have the ETag in their body. The next read provides it.
        if method == WriteMethod::Put {
            self.shared.cache_etag(name, value, &response);
        }
        Ok(())
    }

    /// Returns the condition that the object has this value. Reads the object only if the ETag is not known, so that the
    /// server does the comparing.
    async fn condition_for_value(&mut self, name: &str, value: &Value) -> Result<Condition, Body> {
        if self.shared.cached_etag(name, value).is_none() && self.get(name).await? != *value {
            return Err(Body::error(
                ErrorCode::PRECONDITION_FAILED,
                "a read returned another value",
            ));
        }
        let tag = self.shared.cached_etag(name, value).map(Condition::if_match);
        tag.ok_or_else(|| Body::error(ErrorCode::NOT_SUPPORTED, "the server returns no ETag"))
    }

    async fn list(&mut self) -> Result<Vec<Value>, Body> {
        self.has_short_pages = !self.has_short_pages;
        let page_size = if self.has_short_pages {
            SHORT_PAGE
        } else {
            PAGE_SIZE_MAX
        };
        let names = self
            .http
            .list_objects(ELEMENT, page_size)
            .await
            .map_err(read_error_response)?;
        let element = |name: &String| self.parse_stored_value(name.trim_prefix(ELEMENT));
        Ok(names.iter().map(element).collect())
    }
}

impl Connection for Session {
    fn call<'a>(&'a mut self, request: &'a Body) -> BoxFuture<'a, Body> {
        Box::pin(async { self.perform_request(request).await.unwrap_or_else(|error| error) })
    }

    fn is_open(&self) -> bool {
        self.http.is_open()
    }
}
