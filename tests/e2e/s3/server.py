"""One S3 bucket in memory: `server.py MODE`. It prints its port, and `GET /state` returns what it holds.

Modes: `correct`; `versioned`; `ignores-conditions`; `stale-listing`, which lists the state before the last change;
`cuts`, which stores each PUT of a workload and then closes the connection; `read-only`; and
`unlisted-versions`, which names a version for each write, but keeps none. S3_BUCKET and S3_PORT replace the
name `bucket` and the random port.

These modes get conditions wrong: `never-matches` rejects every If-Match; `tombstones` rejects a create after a delete;
`matches-absent` accepts If-Match on a missing object; and `ignores-copy`, `ignores-upload` and `ignores-delete` enforce
the conditions of those requests only on the probe.
"""

import hashlib
import itertools
import json
import os
import re
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

mode = sys.argv[1]
bucket = os.environ.get("S3_BUCKET", "bucket")
lock = threading.Lock()
ids = itertools.count(1)
# The versions of each key, oldest first. A delete marker has no content.
objects: dict[str, dict[str, str | None]] = {"dir/photo": {"0": "x"}, "dir/tribunal_0-k0": {"0": "y"}}
stale: list[str] = []
cut: set[str] = set()
deleted: set[str] = set()
# The content of each multipart upload that has not ended.
uploads: dict[str, str] = {}


def current(key: str) -> str | None:
    return next(reversed(objects.get(key, {"": None}).values()))


def etag(content: str | None) -> str:
    return f'"{hashlib.sha256(str(content).encode()).hexdigest()[:32]}"'


def live() -> list[str]:
    return sorted(key for key in objects if current(key) is not None)


def store(key: str, content: str | None) -> None:
    stale[:] = live()
    if content is None:
        deleted.add(key)
    if mode == "versioned":
        objects.setdefault(key, {})[str(next(ids))] = content
    elif content is None:
        objects.pop(key, None)
    else:
        objects[key] = {"null": content}


def on_bucket(query: dict[str, str], body: str) -> str:
    prefix = query.get("prefix", "")
    if "delete" in query:
        for key, version in re.findall("<Key>(.*?)</Key><VersionId>(.*?)</VersionId>", body):
            del objects[key][version]
            if not objects[key]:
                del objects[key]
        return "<DeleteResult/>"
    if "versions" in query:
        entries = [
            "<{0}><Key>{1}</Key><VersionId>{2}</VersionId></{0}>".format("Version" if text else "DeleteMarker", key, id)
            for key in objects
            for id, text in objects[key].items()
            if key.startswith(prefix)
        ]
        return f"<R><IsTruncated>{json.dumps(len(entries) > 50)}</IsTruncated>{''.join(entries[:50])}</R>"
    if "list-type" in query:
        keys = stale if mode == "stale-listing" and prefix.endswith("element-") else live()
        keys = [key for key in keys if key.startswith(prefix) and key > query.get("continuation-token", "")]
        page = keys[: int(query.get("max-keys", "1000"))]
        token = f"<NextContinuationToken>{page[-1]}</NextContinuationToken>" if page != keys else ""
        contents = "".join(f"<Contents><Key>{key}</Key></Contents>" for key in page)
        return f"<R><IsTruncated>{json.dumps(page != keys)}</IsTruncated>{token}{contents}</R>"
    return "<R><Status>Enabled</Status></R>" if mode == "versioned" else "<R/>"


def on_upload(method: str, query: dict[str, str], body: str) -> tuple[int, str]:
    """Starts an upload, stores its part, or aborts it."""
    if "uploads" in query:
        upload = str(next(ids))
        uploads[upload] = ""
        return 200, f"<R><UploadId>{upload}</UploadId></R>"
    if method == "PUT":
        uploads[query["uploadId"]] = body
    else:
        uploads.pop(query["uploadId"], None)
    return 200, ""


def holds(key: str, kind: str, if_match: str | None, is_create: bool) -> bool:
    content = current(key)
    if mode == "ignores-conditions" or (mode == f"ignores-{kind}" and not key.endswith("probe")):
        return True
    if is_create:
        return content is None and not (mode == "tombstones" and key in deleted)
    if if_match is None or (content is None and mode == "matches-absent"):
        return True
    return content is not None and if_match == etag(content) and mode != "never-matches"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self, key: str, query: dict[str, str], body: str) -> tuple[int, str]:
        sender = self.headers.get("authorization", "").partition("Credential=")[2].partition("/")[0]
        if self.path == "/state":
            return 200, json.dumps([objects, uploads])
        if sender != os.environ["ACCESS_KEY"]:
            return 403, f"<Error><Code>InvalidAccessKeyId</Code><Message>No such key: {sender}</Message></Error>"
        if mode == "unlisted-versions" and "versions" in query:
            return 501, "<Error><Code>NotImplemented</Code></Error>"
        if not key:
            return 200, on_bucket(query, body)
        content = current(key)
        if self.command == "GET":
            return (404, "<Error><Code>NoSuchKey</Code></Error>") if content is None else (200, content)
        if mode == "read-only":
            return 403, "<Error><Code>AccessDenied</Code></Error>"
        if "uploads" in query or ("uploadId" in query and self.command != "POST"):
            return on_upload(self.command, query, body)
        return self.change(key, query, body)

    def change(self, key: str, query: dict[str, str], body: str) -> tuple[int, str]:
        content: str | None
        if source := self.headers.get("x-amz-copy-source"):
            source = unquote(source).removeprefix(f"/{bucket}/")
            kind, content, result = "copy", current(source), "<CopyObjectResult></CopyObjectResult>"
        elif "uploadId" in query:
            tag = "CompleteMultipartUploadResult"
            kind, content, result = "upload", uploads[query["uploadId"]], f"<{tag}></{tag}>"
        else:
            kind, content, result = self.command.lower(), body if self.command == "PUT" else None, ""

        if not holds(key, kind, self.headers.get("if-match"), "if-none-match" in self.headers):
            return 412, "<Error><Code>PreconditionFailed</Code></Error>"
        uploads.pop(query.get("uploadId", ""), None)
        store(key, content)
        return 200, result

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        key = unquote(url.path).removeprefix(f"/{bucket}").removeprefix("/")
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        with lock:
            status, text = self.respond(key, dict(parse_qsl(url.query, keep_blank_values=True)), body)
            tag = etag(current(key))
            # Only the first write of each key, so that the run can pass.
            is_plain_put = self.command == "PUT" and not url.query and "probe" not in key and "source" not in key
            if mode == "cuts" and is_plain_put and status == 200 and key not in cut:
                cut.add(key)
                self.close_connection = True
                return
        self.send_response_only(status)
        self.send_header("etag", tag)
        if mode == "unlisted-versions":
            self.send_header("x-amz-version-id", "1")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    do_PUT = do_DELETE = do_POST = do_GET


server = ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("S3_PORT", "0"))), Handler)
print(server.server_port, flush=True)
server.serve_forever()
