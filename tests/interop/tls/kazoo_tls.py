"""A kazoo client over TLS: python kazoo_tls.py HOST:PORT, beside ca.pem, client.crt and client.key"""

import sys

from kazoo.client import KazooClient
from kazoo.security import CREATOR_ALL_ACL

zk = KazooClient(
    hosts=sys.argv[1],
    use_ssl=True,
    ca="ca.pem",
    certfile="client.crt",
    keyfile="client.key",
    verify_certs=True,
)
zk.start(timeout=30)
zk.create("/own", b"x" * 100_000, acl=CREATOR_ALL_ACL)
assert zk.get("/own")[0] == b"x" * 100_000
(acl,), _ = zk.get_acls("/own")
print(acl.id.scheme, acl.id.id)
zk.stop()
