//! Listing and removing the objects of a run.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use md5::{Digest as _, Md5};
use quick_xml::escape::escape;

use super::http::{BucketClient, Request, RequestError};
use super::xml;
use crate::run::{NAME_PREFIX, leftovers_notice};

/// Maximum number of pages of one listing, so that a server cannot page endlessly.
const PAGES_MAX: usize = 1_000;

/// The largest page that S3 returns, and the largest batch that it deletes.
pub(super) const PAGE_SIZE_MAX: u32 = 1_000;

const NOT_A_LISTING: RequestError = RequestError::Invalid("it is not a complete listing");

impl BucketClient {
    /// Returns the names, after the run's prefix, of the run's objects that start with `start`.
    pub(crate) async fn list_objects(&mut self, start: &str, page_size: u32) -> Result<Vec<String>, RequestError> {
        let mut names = Vec::new();
        let mut token = None;
        for _ in 0..PAGES_MAX {
            let request = Request::for_bucket("GET").query("list-type", "2");
            let request = request.query("prefix", format!("{}{start}", self.bucket.prefix));
            let request = request.query("max-keys", page_size.to_string());
            let request = (token.into_iter()).fold(request, |all, one: String| all.query("continuation-token", one));
            let page = self.send(request).await?.body;
            for entry in xml::element_contents(&page, "Contents").ok_or(NOT_A_LISTING)? {
                names.push(self.key_without_run_prefix(&entry)?);
            }
            if xml::first_element_text(&page, "IsTruncated").ok_or(NOT_A_LISTING)? != "true" {
                return Ok(names);
            }
            token = Some(xml::first_element_text(&page, "NextContinuationToken").ok_or(NOT_A_LISTING)?);
        }
        Err(RequestError::Invalid("the listing has too many pages"))
    }

    /// Returns the key in an entry of a listing, without the run's prefix. Everything that is deleted passes through
    /// here, so a server that ignores the prefix cannot make the client delete other objects.
    pub(crate) fn key_without_run_prefix(&self, entry: &str) -> Result<String, RequestError> {
        let key = xml::first_element_text(entry, "Key").ok_or(NOT_A_LISTING)?;
        let name = key.strip_prefix(&self.bucket.prefix).filter(|name| !name.contains('/'));
        let foreign = RequestError::Invalid("the listing has an object that is not the run's");
        name.map(str::to_owned).ok_or(foreign)
    }

    /// Returns a notice about the objects of other runs, from one page of a listing.
    pub(crate) async fn describe_leftover_objects(&mut self, run: &str) -> Option<String> {
        let directory = self.bucket.prefix.strip_suffix(&format!("{run}-"))?.to_owned();
        let request = Request::for_bucket("GET").query("list-type", "2");
        // The user's permissions may end at the run's own prefix.
        let page = self
            .send(request.query("prefix", format!("{directory}{NAME_PREFIX}")))
            .await
            .ok()?;

        let entries = xml::element_contents(&page.body, "Contents")?;
        let keys = Vec::from_iter(entries.iter().filter_map(|entry| xml::first_element_text(entry, "Key")));
        leftovers_notice(
            "objects",
            run,
            keys.iter().filter_map(|key| key.strip_prefix(&directory)),
        )
    }

    /// Deletes an object. It need not exist.
    pub(crate) async fn delete(&mut self, name: &str) -> Result<(), RequestError> {
        match self.send(Request::for_object("DELETE", name)).await {
            Err(error) if error.status() != Some((404, "NoSuchKey")) => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the run's objects, and returns how many there were.
    pub(crate) async fn delete_objects(&mut self) -> Result<usize, RequestError> {
        let names = self.list_objects("", PAGE_SIZE_MAX).await?;
        for name in &names {
            self.delete(name).await?;
        }
        Ok(names.len())
    }

    /// Deletes one page of the run's versions and delete markers, and returns how many there were.
    pub(crate) async fn delete_versions(&mut self) -> Result<usize, RequestError> {
        let request = Request::for_bucket("GET").query("versions", "");
        let page = self.send(request.query("prefix", &self.bucket.prefix)).await?.body;
        xml::first_element_text(&page, "IsTruncated").ok_or(NOT_A_LISTING)?;
        let mut objects = Vec::new();
        for kind in ["Version", "DeleteMarker"] {
            for entry in xml::element_contents(&page, kind).ok_or(NOT_A_LISTING)? {
                let key = escape(format!(
                    "{}{}",
                    self.bucket.prefix,
                    self.key_without_run_prefix(&entry)?
                ));
                let version = escape(xml::first_element_text(&entry, "VersionId").ok_or(NOT_A_LISTING)?);
                objects.push(format!(
                    "<Object><Key>{key}</Key><VersionId>{version}</VersionId></Object>"
                ));
            }
        }
        if objects.is_empty() {
            return Ok(0);
        }
        let body = format!("<Delete><Quiet>true</Quiet>{}</Delete>", objects.concat());
        let request = Request::for_bucket("POST").query("delete", "");
        let request = request.header("content-md5", BASE64_STANDARD.encode(Md5::digest(&body)));
        // The status is 200 even if no version was deleted.
        let result = self.send(request.body(body)).await?.body;
        match xml::first_element_text(&result, "Code") {
            Some(_) => Err(self.status_error(hyper::StatusCode::OK, &result)),
            None => Ok(objects.len()),
        }
    }
}
