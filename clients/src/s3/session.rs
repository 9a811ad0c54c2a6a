//! The requests of the workloads, as requests to S3.
//!
//! | request | S3 |
//! |---|---|
//! | `read`, `write`, `remove` | `GET`, `PUT`, `DELETE` |
//! | `cas` | `PUT` with `If-Match` |
//! | `create` | `PUT` with `If-None-Match: *` |
//! | `add`, `list` | `PUT`, `ListObjectsV2` |
//!
//! An ETag is often a hash of the content. It identifies one write here only because the workloads write unique values.

use std::collections::HashMap;

use futures_util::future::BoxFuture;
use tribunal_maelstrom::{Body, ErrorCode, Value};

use super::http::{Http, Request, RequestError, Response};
use super::objects::PAGE_SIZE_MAX;
use crate::Connection;

/// The start of the names of the objects in `listing`.
const ELEMENT: &str = "element-";

/// The page size of every other listing. It is small, so that continuation is tested too.
const SHORT_PAGE: u32 = 16;

/// The connection of one client.
pub(super) struct Session {
    http: Http,
    /// The value and the ETag of each object as this connection last saw it.
    seen: HashMap<String, (Value, String)>,
    has_short_pages: bool,
}

/// Returns the error response for a request that may have changed the bucket.
fn write_error(error: RequestError) -> Body {
    let code = match (&error, error.status()) {
        (RequestError::NotSent(_), _) => ErrorCode::TEMPORARILY_UNAVAILABLE,
        (_, Some((412, _))) => ErrorCode::PRECONDITION_FAILED,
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
fn read_error(error: RequestError) -> Body {
    let code = match error.status() {
        Some((404, "NoSuchKey")) => ErrorCode::KEY_DOES_NOT_EXIST,
        _ => ErrorCode::TEMPORARILY_UNAVAILABLE,
    };
    Body::error(code, error.to_string())
}

impl Session {
    pub fn new(http: Http) -> Self {
        Self {
            http,
            seen: HashMap::new(),
            has_short_pages: false,
        }
    }

    async fn perform(&mut self, request: &Body) -> Result<Body, Body> {
        let kind = request.kind().unwrap_or_default();
        let field = |name| request.get(name).cloned().unwrap_or_default();
        let name = match field("key") {
            Value::String(key) => key.replace('/', "-"),
            _ => format!("{ELEMENT}{}", field("element")),
        };
        let (response, put) = (Body::of_type(&format!("{kind}_ok")), Request::object("PUT", &name));
        match kind {
            "read" => return Ok(response.with("value", self.get(&name).await?)),
            "list" => return Ok(response.with("value", self.list().await?)),
            "write" => self.put(&name, put, field("value")).await?,
            "create" => {
                self.put(&name, put.header("if-none-match", "*"), field("value"))
                    .await?
            }
            "cas" => {
                let tag = self.tag_of(&name, &field("from")).await?;
                self.put(&name, put.header("if-match", tag), field("to")).await?;
            }
            "add" => drop(self.http.send(put.body("element")).await.map_err(write_error)?),
            "remove" => self.http.delete(&name).await.map_err(write_error)?,
            // The bucket may not exist yet.
            "ready" => match self.http.list(ELEMENT, PAGE_SIZE_MAX).await {
                Err(error) if error.status().is_none_or(|(status, _)| status >= 500) => return Err(read_error(error)),
                _ => {}
            },
            _ => return Err(Body::error(ErrorCode::NOT_SUPPORTED, format!("S3 has no `{kind}`"))),
        }
        Ok(response)
    }

    /// Parses a number. Anything else stays text, so that the checker reports it as a value that was never written.
    fn value(&self, text: &str) -> Value {
        text.parse::<i64>()
            .map_or_else(|_| self.http.quote(text).into(), Value::from)
    }

    fn remember(&mut self, name: &str, value: Value, response: &Response) {
        match response.header("etag") {
            Some(tag) => self.seen.insert(name.to_owned(), (value, tag.to_owned())),
            None => self.seen.remove(name),
        };
    }

    async fn get(&mut self, name: &str) -> Result<Value, Body> {
        let response = self.http.send(Request::object("GET", name)).await.map_err(read_error)?;
        let value = self.value(&response.body);
        self.remember(name, value.clone(), &response);
        Ok(value)
    }

    async fn put(&mut self, name: &str, request: Request, value: Value) -> Result<(), Body> {
        let response = self.http.send(request.body(value.to_string())).await;
        self.remember(name, value, &response.map_err(write_error)?);
        Ok(())
    }

    /// Returns the ETag that the object has with this value. Reads the object only if the ETag is not known, so that
    /// the server does the comparing.
    async fn tag_of(&mut self, name: &str, value: &Value) -> Result<String, Body> {
        if self.seen.get(name).is_none_or(|(seen, _)| seen != value) && self.get(name).await? != *value {
            return Err(Body::error(
                ErrorCode::PRECONDITION_FAILED,
                "the object has another value",
            ));
        }
        let tag = self.seen.get(name).map(|(_, tag)| tag.clone());
        tag.ok_or_else(|| Body::error(ErrorCode::NOT_SUPPORTED, "the server returns no ETag"))
    }

    async fn list(&mut self) -> Result<Vec<Value>, Body> {
        self.has_short_pages = !self.has_short_pages;
        let page_size = if self.has_short_pages {
            SHORT_PAGE
        } else {
            PAGE_SIZE_MAX
        };
        let names = self.http.list(ELEMENT, page_size).await.map_err(read_error)?;
        let element = |name: &String| self.value(name.strip_prefix(ELEMENT).unwrap_or(name));
        Ok(names.iter().map(element).collect())
    }
}

impl Connection for Session {
    fn call<'a>(&'a mut self, request: &'a Body) -> BoxFuture<'a, Body> {
        Box::pin(async { self.perform(request).await.unwrap_or_else(|error| error) })
    }

    fn is_open(&self) -> bool {
        self.http.is_open()
    }
}
