"""Tests of client reuse, exceptions and cancellation in the external client gateway."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

import pytest

from weaklink.harness.drivers.live import client_pool
from weaklink.harness.drivers.live.client_pool import ExternalClientGateway
from weaklink.harness.drivers.live.processes import child_runtime
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.harness.interfaces.external_settings import ClientSettings
from weaklink.harness.interfaces.gateway_client import (
    GatewayCancel,
    GatewayRequest,
    GatewayResponse,
    GatewayStarted,
)
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.databases.etcd.server import EtcdSystem

ADDRESSES = {"n1": NodeAddress("n1", "127.0.0.1", {"client": 1})}


class SlowStartDatabase(EtcdSystem):
    """A database whose clients return their number for reads and never complete writes."""

    client_settings = ClientSettings(slow_start=True)
    clients_opened = 0

    async def open_client(self, *_: Any, **__: Any) -> Any:
        self.clients_opened += 1
        return NumberedClient(self.clients_opened)


class NumberedClient:
    def __init__(self, number: int) -> None:
        self.number = number

    async def invoke(self, op: Op) -> Op:
        if op.f == "write":
            await asyncio.Event().wait()
        return ok(op, self.number)

    async def close(self) -> None:
        """Do nothing."""


def make_gateway(
    database: EtcdSystem,
) -> tuple[ExternalClientGateway, asyncio.Queue[tuple[str, Any]]]:
    """Return a gateway and a queue of the `(recipient, message)` pairs that it sends."""
    outbox: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
    return ExternalClientGateway(
        database, "n1", ADDRESSES, lambda *message: outbox.put_nowait(message)
    ), outbox


def test_retired_client_is_reused_for_later_and_pinned_operations() -> None:
    async def scenario() -> None:
        gateway, outbox = make_gateway(SlowStartDatabase())
        await gateway.open_spare_session()
        gateway.send("c0", GatewayRequest(1, invoke("write", 5, key=1), False))
        assert await outbox.get() == ("c0", GatewayStarted(1))
        gateway.send("c0", GatewayCancel(1))
        gateway.release_client("c0")
        read = invoke("read", key=1)
        other = invoke("read", key=1, node="n1")
        gateway.send("c1", GatewayRequest(1, read, False))
        gateway.send("c2", GatewayRequest(1, other, True))
        assert [await outbox.get() for _ in range(4)] == [
            ("c1", GatewayStarted(1)),
            ("c1", GatewayResponse(1, ok(read, 1))),
            ("c2", GatewayStarted(1)),
            ("c2", GatewayResponse(1, ok(other, 1))),
        ]
        gateway.close()
        await gateway.wait_closed()

    asyncio.run(scenario())


def test_client_exception_completes_operation_as_fail_or_info() -> None:
    class Odd(EtcdSystem):
        async def open_client(self, *_: Any, **__: Any) -> Any:
            return self

        async def invoke(self, op: Op) -> Op:
            raise KeyError("value")

        async def close(self) -> None: ...

    async def execute(f: str) -> Op:
        gateway, outbox = make_gateway(Odd())
        gateway.send("c0", GatewayRequest(1, invoke(f, 5, key=1), False))
        _, response = await outbox.get()
        gateway.close()
        await gateway.wait_closed()
        completion: Op = response.op
        return completion

    read, write = (asyncio.run(execute(f)) for f in ("read", "write"))
    assert (read.type, write.type) == ("fail", "info")
    assert read.error[1].startswith("KeyError: 'value' (")  # The location follows.


def test_client_that_ignores_cancellation_is_closed_after_it_returns() -> None:
    """The Redis library ignores cancellation while connecting, and would leak its connection."""
    events: list[str] = []
    invoked = asyncio.Event()

    class Deaf(EtcdSystem):
        async def open_client(self, *_: Any, **__: Any) -> Any:
            return self

        async def invoke(self, op: Op) -> Op:
            invoked.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            for _ in range(10):
                await asyncio.sleep(0)
            events.append("connected")
            return ok(op, None)

        async def close(self) -> None:
            events.append("closed")

    async def scenario() -> None:
        gateway, _ = make_gateway(Deaf())
        gateway.send("c0", GatewayRequest(1, invoke("read", key=1), False))
        await invoked.wait()
        gateway.close()
        await gateway.wait_closed()

    asyncio.run(scenario())
    assert events == ["connected", "closed"]


@pytest.mark.parametrize("attempts", [0, 1, 2, 3])
def test_run_ends_although_a_client_blocks_again_after_each_cancellation(
    attempts: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_pool, "CLOSE_TIMEOUT_S", 0.01)
    monkeypatch.setattr(child_runtime, "CANCEL_INTERVAL_S", 0.01)
    events = []

    class Deadlocked(EtcdSystem):
        async def open_client(self, *_: Any, **__: Any) -> Any:
            return self

        async def close(self) -> None:
            for _ in range(attempts):
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(30)
                    events.append("not canceled")
            events.append("closed")

    async def scenario() -> None:
        gateway, _ = make_gateway(Deadlocked())
        await gateway.open_spare_session()
        gateway.close()
        await gateway.wait_closed()

    with child_runtime.temporary_event_loop() as loop:
        loop.run_until_complete(scenario())
    assert events == ["closed"]
