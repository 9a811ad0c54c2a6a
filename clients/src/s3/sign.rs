//! AWS Signature Version 4, for requests whose payload is in one piece.
//!
//! Source: <https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-header-based-auth.html>.

use std::collections::BTreeMap;

use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::{digest, hmac};

use super::settings::Credentials;

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// Encodes the path of an object.
pub(super) fn encode_path(path: &str) -> String {
    utf8_percent_encode(path, IN_PATH).to_string()
}

/// A request in the canonical form, which is both signed and sent.
pub(super) struct CanonicalRequest<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub query: &'a BTreeMap<&'static str, String>,
    /// The headers, with names in lowercase.
    pub headers: BTreeMap<&'static str, String>,
    pub body: &'a str,
}

impl CanonicalRequest<'_> {
    /// Returns the encoded path and query.
    pub(crate) fn encoded_path_and_query(&self) -> (String, String) {
        let pairs = self.query.iter();
        let pairs = pairs.map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, IN_QUERY)));
        (encode_path(self.path), pairs.collect::<Vec<_>>().join("&"))
    }

    /// Adds the headers that authenticate the request.
    pub(crate) fn sign(&mut self, credentials: &Credentials, region: &str, now: Timestamp) {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let payload = sha256(self.body);
        self.headers.insert("x-amz-date", time.clone());
        self.headers.insert("x-amz-content-sha256", payload.clone());
        if let Some(token) = &credentials.token {
            self.headers.insert("x-amz-security-token", token.expose().to_owned());
        }
        let names = self.headers.keys().copied().collect::<Vec<_>>().join(";");
        let headers = self.headers.iter().map(|(name, value)| format!("{name}:{value}\n"));
        let (path, query) = self.encoded_path_and_query();
        let headers = headers.collect::<String>();
        let request = format!("{}\n{path}\n{query}\n{headers}\n{names}\n{payload}", self.method);
        let parts = [&time[..8], region, "s3", "aws4_request"];
        let scope = parts.join("/");
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));
        let secret = format!("AWS4{}", credentials.secret.expose()).into_bytes();
        let signature = parts.into_iter().chain([text.as_str()]).fold(secret, |key, part| {
            let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
            hmac::sign(&key, part.as_bytes()).as_ref().to_vec()
        });
        let key = credentials.key.expose();
        let signature = hex::encode(signature);
        let value = format!("AWS4-HMAC-SHA256 Credential={key}/{scope}, SignedHeaders={names}, Signature={signature}");
        self.headers.insert("authorization", value);
    }
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}
