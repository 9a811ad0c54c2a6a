"""The client etcd3 for Python against a cluster with certificates and users.

Arguments: host, port, and the folder of ca.pem, python.pem and python.key. The users root and snake exist, with their names
as passwords; the role of snake covers /py/.
"""

import sys

import etcd3
import grpc

host, port, folder = sys.argv[1:]


def connect(user):
    return etcd3.client(
        host=host,
        port=int(port),
        ca_cert=f"{folder}/ca.pem",
        cert_cert=f"{folder}/python.pem",
        cert_key=f"{folder}/python.key",
        user=user,
        password=user,
        timeout=20,
    )


def refused(act):
    try:
        act()
    except grpc.RpcError as error:
        return error.code(), error.details()
    return None


DENIED = (grpc.StatusCode.PERMISSION_DENIED, "etcdserver: permission denied")

root, snake = connect("root"), connect("snake")
snake.put("/py/a", "1")
value, _ = snake.get("/py/a")
assert value == b"1", value
assert len(list(snake.get_prefix("/py/"))) == 1
assert refused(lambda: snake.put("/other", "1")) == DENIED
assert refused(lambda: list(snake.get_all())) == DENIED

lease = snake.lease(30)
snake.put("/py/b", "1", lease)
lease.revoke()
assert snake.get("/py/b") == (None, None)

stub = etcd3.etcdrpc.AuthStub(root.channel)
request = etcd3.etcdrpc.AuthUserRevokeRoleRequest(name="snake", role="snake")
stub.UserRevokeRole(request, credentials=root.call_credentials, metadata=root.metadata)
assert refused(lambda: snake.put("/py/a", "2")) == DENIED
assert refused(lambda: snake.get("/py/a")) == DENIED
assert root.get("/py/a")[0] == b"1"

try:
    etcd3.client(host=host, port=int(port), ca_cert=f"{folder}/ca.pem", cert_cert=f"{folder}/python.pem",
                 cert_key=f"{folder}/python.key", user="snake", password="wrong", timeout=20)
    raise AssertionError("a wrong password is taken")
except grpc.RpcError as error:
    assert "invalid user ID or password" in error.details(), error
