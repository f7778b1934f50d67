"""A Python adapter for the store in store_server.py."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import Any

from tests.integration.verdicts.matrix import store_server
from weaklink import ExternalSystem, LaunchSpec, fail, info, ok
from weaklink.harness.history.op import Op
from weaklink.harness.interfaces.external_system import ObservationCallback
from weaklink.harness.interfaces.node_address import NodeAddress, NodeAddresses

ATTEMPT_TIMEOUT_S = 0.5


class Store(ExternalSystem):
    name = "store"
    supports = frozenset({"read", "write", "txn"})

    def __init__(self, nodes: int, *, directory: str, behavior: str, fails_over: bool) -> None:
        super().__init__(nodes)
        self._arguments = (directory, behavior)
        self._fails_over = fails_over

    def launch(self, node: NodeAddress, addresses: NodeAddresses, directory: str) -> LaunchSpec:
        identity = (node.name, node.address, str(node.ports["client"]))
        return LaunchSpec((sys.executable, store_server.__file__, *identity, *self._arguments))

    async def dump(self, node: NodeAddress) -> Any:
        return await _send(node, "GET", None)

    async def open_client(
        self,
        client_id: str,
        node: str,
        addresses: NodeAddresses,
        on_observation: ObservationCallback,
        *,
        pinned: bool,
    ) -> StoreClient:
        names = [node]
        if self._fails_over and not pinned:
            names += [name for name in addresses if name != node]
        return StoreClient([addresses[name] for name in names])


class StoreClient:
    """Tries its nodes in turn until one serves a request, or a write may have taken effect."""

    def __init__(self, nodes: Sequence[NodeAddress]) -> None:
        self._nodes = list(nodes)

    async def invoke(self, op: Op) -> Op:
        micro_ops = op.value
        if op.f != "txn":
            micro_ops = [["r" if op.f == "read" else "append", op.key, op.value]]
        error = ""
        for node in list(self._nodes):
            try:
                async with asyncio.timeout(ATTEMPT_TIMEOUT_S):
                    response = await _send(node, "POST", micro_ops)
            except ConnectionRefusedError:
                error = "unavailable"
            except OSError:
                error = "timeout"
                if any(f != "r" for f, _, _ in micro_ops):
                    return info(op, error)
            else:
                if isinstance(response, dict):
                    results = {"txn": response["results"], "read": response["latest"]}
                    return ok(op, results.get(op.f, op.value), node=node.name)
                if response not in ("no leader", "not the leader"):
                    return fail(op, "status-500")
                error = "not-leader"
            self._nodes.append(self._nodes.pop(0))
        return fail(op, error)

    async def close(self) -> None:
        pass


async def _send(node: NodeAddress, method: str, body: Any) -> Any:
    reader, writer = await asyncio.open_connection(node.address, node.ports["client"])
    try:
        text = json.dumps(body)
        writer.write(f"{method} / HTTP/1.0\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())
        _, _, content = (await reader.read()).partition(b"\r\n\r\n")
    finally:
        writer.close()
    if not content:
        raise ConnectionResetError
    return json.loads(content)
