//! The client against a server that sends scripted responses.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::mpsc;

use tribunal_maelstrom::{Body, ErrorCode, json};

use super::settings::Credentials;
use super::sign::CanonicalRequest;
use super::*;
use crate::Secret;

/// No response. The server closes the connection after its last one.
const CUT: &str = "";

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\netag: \"tag\"\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn error(status: u16, code: &str) -> String {
    response(
        status,
        &format!("<Error><Code>{code}</Code><Message>key KEY</Message></Error>"),
    )
}

fn listing(keys: &[&str], token: Option<&str>) -> String {
    let keys: String = keys
        .iter()
        .map(|key| format!("<Contents><Key>{key}</Key></Contents>"))
        .collect();
    let next = format!(
        "<NextContinuationToken>{}</NextContinuationToken>",
        token.unwrap_or_default()
    );
    let more = token.is_some();
    response(200, &format!("<R><IsTruncated>{more}</IsTruncated>{next}{keys}</R>"))
}

fn bucket(url: &str, variables: &[(&str, &str)]) -> Result<Bucket, ClientError> {
    let endpoint = Endpoint {
        url: url.parse()?,
        node: None,
    };
    let variables = BTreeMap::from_iter(variables.iter().copied());
    Bucket::new(endpoint, "run", &|name| {
        variables.get(name).map(|value| (*value).to_owned())
    })
}

/// Starts a server for one client. Returns its client, and the heads of the requests that it receives.
fn serve(responses: &[String]) -> (BucketClient, mpsc::Receiver<String>) {
    serve_at(
        |address| format!("s3://KEY:SECRET@b?endpoint=http://{address}"),
        responses,
    )
}

fn serve_at(url: fn(SocketAddr) -> String, responses: &[String]) -> (BucketClient, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = url(listener.local_addr().unwrap());
    let (sender, requests) = mpsc::channel();
    let responses = responses.to_vec();
    std::thread::spawn(move || {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        for response in responses {
            if stream.fill_buf().unwrap().is_empty() {
                stream = BufReader::new(listener.accept().unwrap().0);
            }
            let mut head = String::new();
            while stream.read_line(&mut head).unwrap() > 2 {}
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
            // Not every test looks at the requests.
            let _ = sender.send(head);
            stream.get_mut().write_all(response.as_bytes()).unwrap();
        }
    });
    (BucketClient::new(Arc::new(bucket(&url, &[]).unwrap())), requests)
}

fn session(http: BucketClient) -> Session {
    Session::new(http, Arc::default())
}

fn request(kind: &str) -> Body {
    Body::of_type(kind)
        .with("key", "a/k")
        .with("value", 1)
        .with("from", 1)
        .with("to", 2)
}

#[test]
fn signature_matches_specification_example() {
    let credentials = Credentials {
        key: Secret::new("EXAMPLE"),
        secret: Secret::new("wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"),
        token: None,
    };
    let mut request = CanonicalRequest {
        method: "GET",
        path: "/",
        query: &[("prefix", "J".to_owned()), ("max-keys", "2".to_owned())].into(),
        headers: [("host", "examplebucket.s3.amazonaws.com".to_owned())].into(),
        body: "",
    };
    request.sign(&credentials, "us-east-1", "2013-05-24T00:00:00Z".parse().unwrap());
    let expected = "Signature=34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7";
    assert!(request.headers["authorization"].ends_with(expected));
}

#[tokio::test]
async fn write_failure_is_definite_only_if_server_rejects_it() {
    let torn = "HTTP/1.1 200 OK\r\ncontent-le".to_owned();
    for (answer, expected) in [
        (error(412, "PreconditionFailed"), ErrorCode::PRECONDITION_FAILED),
        (error(409, "ConditionalRequestConflict"), ErrorCode::TXN_CONFLICT),
        (error(404, "NoSuchBucket"), ErrorCode::MALFORMED_REQUEST),
        (error(403, "AccessDenied"), ErrorCode::MALFORMED_REQUEST),
        (error(409, "OperationAborted"), ErrorCode::CRASH),
        (error(400, "RequestTimeout"), ErrorCode::CRASH),
        (error(500, "InternalError"), ErrorCode::CRASH),
        (error(503, "SlowDown"), ErrorCode::CRASH),
        (CUT.to_owned(), ErrorCode::CRASH),
        (torn, ErrorCode::CRASH),
    ] {
        for kind in ["write", "create", "remove", "add"] {
            let (http, requests) = serve(std::slice::from_ref(&answer));
            let response = session(http).call(&request(kind)).await;
            let (code, text) = response.as_error().unwrap();
            assert_eq!(code, expected, "{kind}: {answer}");
            assert!(!text.contains("KEY"), "{text}");
            assert_eq!(requests.iter().count(), 1);
        }
    }
}

#[tokio::test]
async fn only_no_such_key_error_means_key_is_absent() {
    let answers = [
        error(404, "NoSuchKey"),
        error(404, "NoSuchBucket"),
        response(404, ""),
        response(200, "1x"),
    ];
    let mut session = session(serve(&answers).0);
    for expected in [20, 11, 11] {
        assert_eq!(
            session.call(&request("read")).await.as_error().unwrap().0,
            ErrorCode(expected)
        );
    }
    assert_eq!(session.call(&request("read")).await.get("value"), Some(&json!("1x")));
}

#[tokio::test]
async fn error_is_classified_before_redaction() {
    // The key is a part of the code.
    let url = |address| format!("s3://Key:y@b?endpoint=http://{address}");
    let (http, _) = serve_at(url, &[error(404, "NoSuchKey")]);
    let response = session(http).call(&request("read")).await;
    let (code, text) = response.as_error().unwrap();
    assert!(code == ErrorCode::KEY_DOES_NOT_EXIST && !text.contains("Key"), "{text}");
}

#[test]
fn endpoint_may_have_path_or_virtual_host() {
    for (parameters, expected) in [
        ("endpoint=http://localhost:9/storage/v1/", "localhost:9 /storage/v1/b"),
        ("endpoint=http://localhost&addressing_style=virtual", "b.localhost "),
    ] {
        let bucket = bucket(&format!("s3://b?{parameters}"), &[]).unwrap();
        assert_eq!(format!("{} {}", bucket.authority, bucket.path), expected);
    }
}

#[tokio::test]
async fn a_connection_is_not_reused_after_a_rejected_write() {
    let (http, _) = serve(&[response(200, ""), error(412, "PreconditionFailed")]);
    let mut session = session(http);
    for is_open in [true, false] {
        session.call(&request("write")).await;
        assert_eq!(session.is_open(), is_open);
    }
}

#[tokio::test]
async fn cas_sends_etag_of_expected_value() {
    let (http, requests) = serve(&[
        response(200, "7"),
        response(200, "1"),
        error(404, "NoSuchKey"),
        CUT.to_owned(),
    ]);
    let mut session = session(http);
    for expected in [22, 20, 13] {
        assert_eq!(
            session.call(&request("cas")).await.as_error().unwrap().0,
            ErrorCode(expected)
        );
    }
    assert!(!session.is_open());
    let summary = |head: String| (head[..15].to_owned(), head.contains("If-Match: \"tag\""));
    let get = ("GET /b/run-a-k ".to_owned(), false);
    let put = ("PUT /b/run-a-k ".to_owned(), true);
    assert_eq!(
        Vec::from_iter(requests.iter().map(summary)),
        [get.clone(), get, put.clone(), put]
    );
}

#[tokio::test]
async fn listing_follows_pages_and_rejects_truncated_response() {
    let pages = [
        listing(&["run-element-1"], Some("a&amp;/")),
        listing(&["run-element-2"], None),
    ];
    let (http, requests) = serve(&pages);
    let listed = session(http).call(&Body::of_type("list")).await;
    assert_eq!(listed.get("value"), Some(&json!([1, 2])));
    assert!(requests.iter().last().unwrap().contains("?continuation-token=a%26%2F&"));
    let whole = "<R><IsTruncated>false</IsTruncated><Contents><Key>run-element-1</Key></Contents></R>";
    for end in 0..whole.len() {
        let mut http = serve(&[response(200, &whole[..end])]).0;
        assert!(http.list_objects("", 1).await.is_err(), "{}", &whole[..end]);
    }
}

#[tokio::test]
async fn cleanup_deletes_nothing_if_listing_has_unrelated_objects() {
    for other in ["photo", "run-x/../photo"] {
        let (mut http, requests) = serve(&[listing(&["run-a", other], None), response(204, "")]);
        assert!(http.delete_objects().await.is_err());
        assert_eq!(requests.try_iter().count(), 1);
    }
}

#[test]
fn settings_come_from_the_url_the_environment_and_the_profile() {
    let file = std::env::temp_dir().join(format!("tribunal-s3-profile-{}", std::process::id()));
    let text = "[default]\nregion = other\n[profile p]\ns3 =\n  region = nested\nendpoint_url = http://[::1]\n\
                # region = comment\naws_access_key_id = file\naws_secret_access_key = x\n";
    std::fs::write(&file, text).unwrap();
    let profile = [("AWS_CONFIG_FILE", file.to_str().unwrap()), ("AWS_PROFILE", "p")];
    let variables = [
        ("AWS_ACCESS_KEY_ID", "env"),
        ("AWS_SECRET_ACCESS_KEY", "x"),
        ("AWS_REGION", "r"),
    ];
    let both = [&profile[..], &variables].concat();
    let summaries = [
        ("s3://b", &profile[..]),
        ("s3://b//x/y/", &both),
        ("s3://b?profile=p", &both),
        ("s3://url:x@b?endpoint=http://127.0.0.1:9&region=u", &both),
    ]
    .map(|(url, variables)| {
        let bucket = bucket(url, variables).unwrap();
        let key = bucket.credentials.unwrap().key;
        [key.expose(), &bucket.region, &bucket.authority, &bucket.prefix].join(" ")
    });
    std::fs::remove_file(&file).unwrap();
    let expected = [
        "file us-east-1 [::1] run-",
        "env r [::1] x/y/run-",
        "file r [::1] run-",
        "url u 127.0.0.1:9 run-",
    ];
    assert_eq!(summaries, expected);
}

#[test]
fn settings_error_suggests_fix() {
    for (url, expected) in [
        ("s3://b", "set AWS_ENDPOINT_URL"),
        ("s3://localhost:9000/b", "names the bucket first"),
        ("s3://b?endpoint=localhost:9000", "must be http://"),
        ("s3://b?endpoint=http://127.0.0.1&addressing_style=virtual", "host name"),
        ("s3://b/../c?endpoint=http://localhost", "must not contain"),
        (
            "s3://key@b?endpoint=http://localhost",
            "both an access key and its secret",
        ),
        ("s3://b?profile=p", "no profile named"),
        ("s3://b?regoin=x", "unknown parameter"),
    ] {
        let error = bucket(url, &[]).err().unwrap().to_string();
        assert!(error.contains(expected), "{url}: {error}");
    }
}
