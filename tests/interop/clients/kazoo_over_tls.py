"""A pytest plugin that makes each connection of kazoo's own suite use TLS. See tests/interop/sasl/kazoo-suite."""

import tempfile
from pathlib import Path
from typing import Any

from kazoo.handlers import utils
from kazoo.testing import harness

FILES = {"ca": "ca_cert", "certfile": "client_cert", "keyfile": "client_key"}
connect: Any = utils.create_tcp_connection
redirected: list[int] = []


def connect_securely(module: Any, address: tuple[str, int], *arguments: Any, **options: Any) -> Any:
    cluster: Any = harness.CLUSTER
    ports = [(server.client_port, server.secure_client_port) for server in cluster or []]
    port = next((secure for plain, secure in ports if address[1] in (plain, secure)), None)
    if port is None:
        return connect(module, address, *arguments, **options)
    redirected.append(port)
    with tempfile.TemporaryDirectory() as directory:
        for option, name in FILES.items():
            options[option] = f"{directory}/{name}"
            Path(options[option]).write_bytes(cluster.get_ssl_client_configuration()[name])
        # For a four-letter command, kazoo 2.11.0 passes the port as the host name.
        options.update(use_ssl=True, hostname=address[0])
        return connect(module, (address[0], port), *arguments, **options)


def pytest_configure() -> None:
    setattr(utils, "create_tcp_connection", connect_securely)


def pytest_collection_modifyitems(items: list[Any]) -> None:
    # These tests mock the ssl module, and would see the calls of clients that earlier tests have left running.
    items.sort(key=lambda item: "test_utils" not in item.nodeid)


def pytest_unconfigure() -> None:
    print(f"{len(redirected)} connections used TLS")
    assert redirected
