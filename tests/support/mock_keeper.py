"""A read-only stand-in for ClickHouse Keeper on loopback. Usage: mock_keeper.py PORT

Prints its port when it listens. As in Keeper, the open ACL is an empty list, and /keeper is listed but has a Stat of zeros.
It offers no extensions, and closes the connection on any request that an export does not need.
"""

import socketserver
import struct
import sys
from typing import NamedTuple

EXISTS, GET_DATA, GET_ACL, SYNC, PING, GET_CHILDREN2, AUTH, CLOSE = 3, 4, 6, 9, 11, 12, 100, -11
NO_NODE = -101


class Node(NamedTuple):
    data: bytes = b""
    zxid: int = 5_000_000_000
    version: int = 0
    cversion: int = 0
    owner: int = 0
    digest: bytes = b""


TREE = {
    "/": Node(zxid=0, cversion=1),
    "/keeper": Node(zxid=0),
    "/keeper/api_version": Node(b"2", zxid=0),
    "/keeper/feature_flags": Node(b"\0", zxid=0),
    "/clickhouse": Node(cversion=12),
    "/clickhouse/block_numbers": Node(cversion=80_000_000),
    "/clickhouse/is_active": Node(owner=3),
    "/clickhouse/metadata": Node(b"columns", version=7),
    "/clickhouse/overflowed": Node(cversion=-5),
    "/clickhouse/secret": Node(digest=b"carol:RffyCdXXV1Js0ywLAoP5/l25yKs="),  # carol:pw
}


def buffer(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def vector(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def reply(op: int, path: str) -> bytes:
    node = TREE[path]
    parts = (other.rpartition("/") for other in TREE)
    names = [buffer(name.encode()) for parent, _, name in parts if name and (parent or "/") == path]
    stat = struct.pack(">4q3i", node.zxid, node.zxid, 1000, 2000, node.version, node.cversion, 0)
    stat += struct.pack(">q2iq", node.owner, len(node.data), len(names), node.zxid)
    stat = bytes(len(stat)) if path == "/keeper" else stat
    acl = [struct.pack(">i", 31) + buffer(b"digest") + buffer(node.digest)] if node.digest else []
    return {
        EXISTS: stat,
        GET_DATA: buffer(node.data) + stat,
        GET_ACL: vector(acl) + stat,
        GET_CHILDREN2: vector(names) + stat,
        SYNC: buffer(path.encode()),
        PING: b"",
        AUTH: b"",
        CLOSE: b"",
    }[op]


class Session(socketserver.StreamRequestHandler):
    def frame(self) -> bytes:
        return self.rfile.read(int.from_bytes(self.rfile.read(4), "big"))

    def handle(self) -> None:
        self.frame()
        self.wfile.write(buffer(struct.pack(">iiq", 0, 30_000, 1) + buffer(bytes(16))))
        while request := self.frame():
            xid, op = struct.unpack_from(">ii", request)
            path = request[12 : 12 + int.from_bytes(request[8:12], "big")].decode() or "/"
            code, body = (0, reply(op, path)) if path in TREE else (NO_NODE, b"")
            self.wfile.write(buffer(struct.pack(">iqi", xid, Node().zxid, code) + body))


if __name__ == "__main__":
    with socketserver.TCPServer(("127.0.0.1", int(sys.argv[1])), Session) as server:
        print(server.server_address[1], flush=True)
        server.serve_forever()
