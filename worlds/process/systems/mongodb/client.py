"""A client of one member of a MongoDB replica set: `client.py HOST_OR_URL WRITE_CONCERN MEMBER...`.

Each register, and the set, is one document, because the read concern "linearizable" covers only single documents.
"""

import sys
from typing import Any

from protocol import (
    CONFLICT,
    INDETERMINATE,
    KEY_EXISTS,
    NO_SUCH_KEY,
    NOT_SUPPORTED,
    UNAVAILABLE,
    WRONG_VALUE,
    Body,
    Failed,
    serve,
)
from pymongo import MongoClient, WriteConcern
from pymongo.errors import DuplicateKeyError, NotPrimaryError, PyMongoError, ServerSelectionTimeoutError
from pymongo.read_concern import ReadConcern

# The server returns this code before it writes. Other codes of NotPrimaryError mean that it stepped down meanwhile.
NOT_WRITABLE_PRIMARY = 10107

host, w, *members = sys.argv[1:]
# A retry could apply an operation twice, and Tribunal finds the primary.
client: MongoClient[Body] = MongoClient(
    host,
    directConnection=True,
    retryWrites=False,
    retryReads=False,
    serverSelectionTimeoutMS=500,
    socketTimeoutMS=3000,
    heartbeatFrequencyMS=500,
)
documents = client.tribunal.documents.with_options(
    write_concern=WriteConcern(int(w) if w.isdigit() else w), read_concern=ReadConcern("linearizable")
)


def read(key: object) -> Any:
    try:
        document = documents.find_one({"_id": key}, max_time_ms=2000)
    except PyMongoError as error:
        raise Failed(UNAVAILABLE, error) from error
    if document is None:
        raise Failed(NO_SUCH_KEY, "no such document")
    return document["value"]


def listed(value: Any) -> list[Any]:
    return value if isinstance(value, list) else [value]


def compare_and_set(key: object, expected: object, value: object) -> None:
    if documents.update_one({"_id": key, "value": expected}, {"$set": {"value": value}}).matched_count:
        return
    # The comparison may have seen a stale document, so only a linearizable read can show that the value differs.
    found = read(key)
    raise Failed(CONFLICT if found == expected else WRONG_VALUE, f"the value is {found}")


def exists(key: object) -> bool:
    """A write that changes nothing may have seen a stale document, so this confirms it with a linearizable read."""
    return documents.find_one({"_id": key}, max_time_ms=2000) is not None


def create(key: object, value: object) -> None:
    try:
        documents.insert_one({"_id": key, "value": value})
    except DuplicateKeyError as error:
        raise Failed(KEY_EXISTS if exists(key) else CONFLICT, "the document exists") from error


def set_up() -> None:
    """Initiates the replica set, and then succeeds on its primary."""
    try:
        if host.rpartition("@")[2] == members[0] and "setName" not in client.admin.command("hello"):
            hosts = [{"_id": number, "host": member} for number, member in enumerate(members)]
            settings = {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500}
            replication = client.admin.command("getCmdLineOpts")["parsed"]["replication"]
            name = replication.get("replSet") or replication["replSetName"]
            client.admin.command("replSetInitiate", {"_id": name, "members": hosts, "settings": settings})
        everywhere = documents.with_options(write_concern=WriteConcern(len(members), j=True))
        everywhere.replace_one({"_id": "set"}, {"value": []}, upsert=True)
    except PyMongoError as error:
        raise Failed(UNAVAILABLE, error) from error


def execute(kind: str, request: Body) -> Body | None:
    match kind:
        case "read":
            return {"value": read(request.get("key", "set"))}
        case "write":
            documents.update_one({"_id": request["key"]}, {"$set": {"value": request["value"]}}, upsert=True)
        case "cas":
            compare_and_set(request["key"], request["from"], request["to"])
        case "create":
            create(request["key"], request["value"])
        case "remove":
            if not documents.delete_one({"_id": request["key"]}).deleted_count and exists(request["key"]):
                raise Failed(CONFLICT, "the document has just been created")
        case "add":
            documents.update_one({"_id": "set"}, {"$push": {"value": request["element"]}}, upsert=True)
        case "leader" | "ready":
            return {"leader": client.admin.command("hello").get("primary")}
        case "holds":
            own = client.tribunal.documents.find()
            return {"value": [f"{one['_id']} {value}" for one in own for value in listed(one["value"])]}
        case "setup":
            set_up()
        case _:
            raise Failed(NOT_SUPPORTED, kind)
    return None


def handle(kind: str, request: Body) -> Body | None:
    try:
        return execute(kind, request)
    except ServerSelectionTimeoutError as error:
        raise Failed(UNAVAILABLE, error) from error
    except NotPrimaryError as error:
        details = error.details if isinstance(error.details, dict) else {}
        is_rejected = details.get("ok") == 0 and details.get("code") == NOT_WRITABLE_PRIMARY
        raise Failed(UNAVAILABLE if is_rejected else INDETERMINATE, error) from error
    except PyMongoError as error:
        raise Failed(INDETERMINATE, error) from error


serve(handle)
