"""kazoo_login.py 'KazooClient(...)': prints who that client is in the access list of a node of its own."""

import sys

from kazoo.client import KazooClient
from kazoo.security import CREATOR_ALL_ACL

zk = eval(sys.argv[1], {"KazooClient": KazooClient})
zk.start(timeout=30)
entries, _ = zk.get_acls(zk.create("/kazoo", acl=CREATOR_ALL_ACL, ephemeral=True, sequence=True))
print(*sorted(f"{entry.id.scheme}:{entry.id.id}" for entry in entries))
zk.stop()
