"""The way to a node of a database whose clients are slow to start: who retires leaves theirs."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any

from weaklink.harness.contracts.external_system import (
    Answered,
    Asked,
    Begun,
    ClientSettings,
    Dropped,
    NodeAddress,
)
from weaklink.harness.drivers.live.client import Gateway
from weaklink.harness.history.op import Op, invoke, ok
from weaklink.systems.external.etcd import Etcd

PLACES = {"n1": NodeAddress("n1", "127.0.0.1", {"client": 1})}


class Slow(Etcd):
    """Clients that answer reads with their number, and writes never."""

    client_settings = ClientSettings(slow_start=True)
    opened = 0

    async def open_client(self, *_: Any, **__: Any) -> Any:
        """The next client."""
        self.opened += 1
        return Numbered(self.opened)


class Numbered:
    """A client."""

    def __init__(self, number: int) -> None:
        self.number = number

    async def invoke(self, op: Op) -> Op:
        """Its number."""
        if op.f == "write":
            await asyncio.Event().wait()
        return ok(op, self.number)

    async def close(self) -> None:
        """Nothing to close."""


def opened(database: Etcd) -> tuple[Gateway, asyncio.Queue[tuple[str, Any]]]:
    """A gateway, and what it says to whom."""
    said: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
    return Gateway(database, "n1", PLACES, lambda *told: said.put_nowait(told)), said


def test_client_of_one_who_retired_serves_the_next_and_reads_that_name_the_node() -> None:
    async def use() -> None:
        gateway, said = opened(Slow())
        await gateway.begin()
        gateway.send("c0", Asked(1, invoke("write", 5, key=1), False))
        assert await said.get() == ("c0", Begun(1))
        gateway.send("c0", Dropped(1))
        gateway.forget("c0")
        read, other = invoke("read", key=1), invoke("read", key=1, node="n1")
        gateway.send("c1", Asked(1, read, False))
        gateway.send("c2", Asked(1, other, True))
        assert [await said.get() for _ in range(4)] == [
            ("c1", Begun(1)),
            ("c1", Answered(1, ok(read, 1))),
            ("c2", Begun(1)),
            ("c2", Answered(1, ok(other, 1))),
        ]
        gateway.close()
        await gateway.closed()

    asyncio.run(use())


def test_what_a_client_raises_is_an_outcome() -> None:
    class Odd(Etcd):
        async def open_client(self, *_: Any, **__: Any) -> Any:
            return self

        async def invoke(self, op: Op) -> Op:
            raise KeyError("value")

        async def close(self) -> None: ...

    async def ask(f: str) -> Op:
        gateway, said = opened(Odd())
        gateway.send("c0", Asked(1, invoke(f, 5, key=1), False))
        _, answer = await said.get()
        gateway.close()
        await gateway.closed()
        done: Op = answer.op
        return done

    read, write = (asyncio.run(ask(f)) for f in ("read", "write"))
    assert (read.type, write.type) == ("fail", "info")
    assert read.error[1].startswith("KeyError: 'value' (")  # and where


def test_a_client_whose_library_goes_on_after_it_was_cancelled_is_closed_last() -> None:
    """Redis's library does that while it connects, and would leave its connection open."""
    done: list[str] = []
    asked = asyncio.Event()

    class Deaf(Etcd):
        async def open_client(self, *_: Any, **__: Any) -> Any:
            return self

        async def invoke(self, op: Op) -> Op:
            asked.set()
            with suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            for _ in range(10):
                await asyncio.sleep(0)
            done.append("connected")
            return ok(op, None)

        async def close(self) -> None:
            done.append("closed")

    async def use() -> None:
        gateway, _ = opened(Deaf())
        gateway.send("c0", Asked(1, invoke("read", key=1), False))
        await asked.wait()
        gateway.close()
        await gateway.closed()

    asyncio.run(use())
    assert done == ["connected", "closed"]
