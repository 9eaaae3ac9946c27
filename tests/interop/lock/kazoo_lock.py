"""Waits for a kazoo lock, and holds it until stdin ends. Arguments: the server, the recipe, extra patterns."""

import sys

from kazoo.client import KazooClient

server, recipe, *patterns = sys.argv[1:]
client = KazooClient(server, timeout=60)
client.start()
with getattr(client, recipe)("/locks/job", extra_lock_patterns=patterns):
    print("held", flush=True)
    sys.stdin.read()
client.stop()
