//! Decides where a redirect leads, and how it changes the request.

use bytes::Bytes;
use hyper::header::{CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use hyper::{Method, Uri};
use tribunal_history::NodeId;

use crate::system::declared::request::Request;
use crate::system::declared::response::{Response, Status};

/// One destination of an operation's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hop {
    pub node: NodeId,
    /// Replaces the declared path and query.
    target: Option<Uri>,
    /// True after a 303, which names the place of the result (RFC 9110, 15.4.4).
    pub fetches_result: bool,
    /// True after Redis' `ASK`, whose target serves only a command that follows `ASKING`.
    pub needs_asking: bool,
}

impl Hop {
    pub(super) fn direct(node: NodeId) -> Self {
        Self {
            node,
            target: None,
            fetches_result: false,
            needs_asking: false,
        }
    }

    /// Returns the hop after this one, or `None` if it would leave the cluster. The rule has `selected` a text in the
    /// response, and `named` is the node that this text names.
    pub(super) fn follow(
        &self,
        sent: &Request,
        response: &Response,
        selected: &str,
        named: Option<NodeId>,
    ) -> Option<Self> {
        let Request::Http(sent) = sent else {
            return Some(Self {
                needs_asking: response.status == Status::RespError && response.text.starts_with("ASK "),
                ..Self::direct(named?)
            });
        };

        let location = response.header(&LOCATION).unwrap_or_default();
        let reference = location.split('#').next().unwrap_or_default();
        let absolute = reference
            .split_once("//")
            .filter(|(scheme, _)| !scheme.contains(['/', '?']));
        let (node, target) = match (absolute, named) {
            (Some((_, rest)), _) => (named?, rest.find('/').map(|start| rest[start..].to_owned())),
            // Some stores put only the name or the address of their leader there.
            (None, Some(node)) if !reference.starts_with('/') => (node, None),
            (None, None) if location != selected || !is_relative(reference) => return None,
            (None, _) => (named.unwrap_or(self.node), Some(resolve(sent.uri().path(), reference))),
        };

        // The root of another node only names that node.
        let target = target.filter(|target| target != "/" && *target != sent.uri().to_string());
        let is_same_request = target.is_none() && node != self.node;
        Some(Self {
            target: target.map(Uri::try_from).transpose().ok()?.or(self.target.clone()),
            fetches_result: self.fetches_result || response.status == Status::Http(303) && !is_same_request,
            ..Self::direct(node)
        })
    }

    pub(super) fn adapt(&self, request: &mut Request) {
        let Request::Http(request) = request else { return };
        if let Some(target) = &self.target {
            *request.uri_mut() = target.clone();
        }
        if self.fetches_result {
            *request.method_mut() = Method::GET;
            *request.body_mut() = Bytes::new();
            request.headers_mut().remove(CONTENT_LENGTH);
            request.headers_mut().remove(CONTENT_TYPE);
        }
    }
}

/// Tells a relative reference from the name or the address of an unknown node, which must not be taken for a key.
fn is_relative(reference: &str) -> bool {
    reference
        .split_once(['/', '?'])
        .is_some_and(|(first, _)| !first.contains(':'))
}

/// Resolves a relative reference against a path (RFC 3986, 5.2).
fn resolve(base: &str, reference: &str) -> String {
    let (path, query) = reference.split_at(reference.find('?').unwrap_or(reference.len()));
    let merged = match path {
        "" => base.to_owned(),
        _ if path.starts_with('/') => path.to_owned(),
        _ => format!("{}{path}", base.trim_end_matches(|c| c != '/')),
    };

    let mut segments = Vec::new();
    for segment in merged.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    format!("/{}{query}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_decides_node_path_and_method() {
        for (status, location, expected) in [
            (307, "http://n2/leader/k?b#c", "n2 POST /leader/k?b 7"),
            (307, "//n2/k", "n2 POST /k 7"),
            (307, "http://n2", "n2 POST /v1/kv/k?a 7"),
            (307, "http://n2/", "n2 POST /v1/kv/k?a 7"),
            (307, "n2", "n2 POST /v1/kv/k?a 7"),
            (308, "/v2/k?from=http://x", "n1 POST /v2/k?from=http://x 7"),
            (308, "../new/./k", "n1 POST /v1/new/k 7"),
            (308, "?b", "n1 POST /v1/kv/k?b 7"),
            (303, "/result", "n1 GET /result"),
            (303, "http://n2/v1/kv/k?a", "n2 POST /v1/kv/k?a 7"),
            (307, "http://other/k", ""),
            (307, "other:80/k", ""),
            (307, "other", ""),
        ] {
            let mut request = Request::Http(Box::new(hyper::Request::post("/v1/kv/k?a").body("7".into()).unwrap()));
            let mut response = Response::new(Status::Http(status), "");
            response.headers.insert(LOCATION, location.parse().unwrap());

            let named = location.contains("n2").then_some(NodeId(2));
            let next = Hop::direct(NodeId(1))
                .follow(&request, &response, location, named)
                .map(|hop| {
                    hop.adapt(&mut request);
                    format!("{} {request}", hop.node)
                });
            assert_eq!(next.unwrap_or_default(), expected, "{location}");
        }
    }
}
