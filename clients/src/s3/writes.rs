//! The three ways to write an object, each with an optional condition.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quick_xml::escape::escape;

use super::http::{BucketClient, Request, RequestError, Response};
use super::sign::encode_path;
use super::xml;

/// A way to write an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteMethod {
    Put,
    Copy,
    Multipart,
}

impl WriteMethod {
    pub(crate) const OTHERS: [Self; 2] = [Self::Copy, Self::Multipart];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Put => "PUT",
            Self::Copy => "copy",
            Self::Multipart => "multipart upload",
        }
    }
}

/// A condition on the object that a request replaces or deletes.
pub(super) struct Condition {
    pub header: &'static str,
    value: String,
}

impl Condition {
    pub(crate) fn if_match(tag: String) -> Self {
        Self {
            header: "if-match",
            value: tag,
        }
    }

    pub(crate) fn if_absent() -> Self {
        Self {
            header: "if-none-match",
            value: "*".to_owned(),
        }
    }
}

impl Request {
    pub(crate) fn with_condition(self, condition: Option<&Condition>) -> Self {
        match condition {
            Some(condition) => self.header(condition.header, &condition.value),
            None => self,
        }
    }
}

/// The multipart uploads that may not have ended. A listing of objects does not show them.
#[derive(Default)]
pub(super) struct OpenUploads {
    /// The name of the object and the ID of each upload.
    known: Mutex<BTreeSet<(String, String)>>,
    /// True once the start of one was sent. Its response, with the ID, may have been lost.
    has_started: AtomicBool,
}

impl OpenUploads {
    fn lock_uploads(&self) -> MutexGuard<'_, BTreeSet<(String, String)>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn preparation_error(error: RequestError) -> RequestError {
    RequestError::Unprepared(error.into())
}

impl BucketClient {
    /// Writes an object. Only the last request of a method changes it, and only that one has the condition.
    pub(crate) async fn write(
        &mut self,
        method: WriteMethod,
        name: &str,
        content: &str,
        condition: Option<&Condition>,
        uploads: &OpenUploads,
    ) -> Result<Response, RequestError> {
        match method {
            WriteMethod::Put => {
                self.send(Request::for_object("PUT", name).with_condition(condition).body(content))
                    .await
            }
            WriteMethod::Copy => self.write_by_copy(name, content, condition).await,
            WriteMethod::Multipart => self.write_by_multipart_upload(name, content, condition, uploads).await,
        }
    }

    async fn write_by_copy(
        &mut self,
        name: &str,
        content: &str,
        condition: Option<&Condition>,
    ) -> Result<Response, RequestError> {
        // Each content has its own source, so that a delayed copy cannot pick up a later one.
        let source = format!("source-{content}");
        let written = self.send(Request::for_object("PUT", &source).body(content)).await;
        written.map_err(preparation_error)?;

        let path = encode_path(&format!("/{}/{}{source}", self.bucket.name, self.bucket.prefix));
        let request = Request::for_object("PUT", name).header("x-amz-copy-source", path);
        let result = self
            .send_expecting_element(request.with_condition(condition), "CopyObjectResult")
            .await;

        // If this fails, the cleanup removes the source.
        drop(self.delete(&source).await);
        result
    }

    async fn write_by_multipart_upload(
        &mut self,
        name: &str,
        content: &str,
        condition: Option<&Condition>,
        uploads: &OpenUploads,
    ) -> Result<Response, RequestError> {
        uploads.has_started.store(true, Ordering::SeqCst);
        let started = self.send(Request::for_object("POST", name).query("uploads", "")).await;
        let id = xml::first_element_text(&started.map_err(preparation_error)?.body, "UploadId");
        let id = id.ok_or_else(|| preparation_error(RequestError::Invalid("it has no upload ID")))?;
        let upload = (name.to_owned(), id.clone());
        uploads.lock_uploads().insert(upload.clone());

        let result = self.complete_upload(name, &id, content, condition).await;
        // If the abort fails, the cleanup tries again.
        if result.is_ok() || self.abort_upload(name, &id).await.is_ok() {
            uploads.lock_uploads().remove(&upload);
        }
        result
    }

    async fn complete_upload(
        &mut self,
        name: &str,
        id: &str,
        content: &str,
        condition: Option<&Condition>,
    ) -> Result<Response, RequestError> {
        let request = Request::for_object("PUT", name)
            .query("uploadId", id)
            .query("partNumber", "1");
        let part = self.send(request.body(content)).await.map_err(preparation_error)?;
        let tag = escape(part.header("etag").unwrap_or_default());

        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{tag}</ETag></Part></CompleteMultipartUpload>"
        );
        let request = Request::for_object("POST", name)
            .query("uploadId", id)
            .with_condition(condition);
        self.send_expecting_element(request.body(parts), "CompleteMultipartUploadResult")
            .await
    }

    async fn abort_upload(&mut self, name: &str, id: &str) -> Result<(), RequestError> {
        match self
            .send(Request::for_object("DELETE", name).query("uploadId", id))
            .await
        {
            Err(error) if !matches!(error.status(), Some((404, _))) => Err(error),
            _ => Ok(()),
        }
    }

    /// Aborts the run's uploads that have not ended.
    pub(crate) async fn abort_uploads(&mut self, uploads: &OpenUploads) -> Result<(), RequestError> {
        if !uploads.has_started.load(Ordering::SeqCst) {
            return Ok(());
        }

        // Not every server can list uploads by prefix, so the known ones are aborted in any case.
        let mut open = std::mem::take(&mut *uploads.lock_uploads());
        let request = Request::for_bucket("GET").query("uploads", "");
        if let Ok(page) = self.send(request.query("prefix", &self.bucket.prefix)).await {
            let entries = xml::element_contents(&page.body, "Upload").unwrap_or_default();
            let own = |entry: &String| {
                Some((
                    self.key_without_run_prefix(entry).ok()?,
                    xml::first_element_text(entry, "UploadId")?,
                ))
            };
            open.extend(entries.iter().filter_map(own));
        }

        for (name, id) in open {
            self.abort_upload(&name, &id).await?;
        }
        Ok(())
    }
}
