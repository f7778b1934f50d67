"""Clients take turns at connecting to a node."""

from __future__ import annotations

import asyncio

import pytest

from weaklink.harness.clients.connection_throttle import MAX_HANDSHAKES, ConnectionThrottle


def test_all_clients_connect_but_few_at_a_time_even_if_some_fail() -> None:
    throttle = ConnectionThrottle(turn_timeout_s=3600)
    in_progress: set[int] = set()
    sizes = []

    async def connect(client: int) -> int:
        async def handshake() -> int:
            in_progress.add(client)
            sizes.append(len(in_progress))
            await asyncio.sleep(0)
            in_progress.remove(client)
            if client % 2:
                raise ConnectionRefusedError
            return client

        return await throttle.connect("n1", handshake)

    async def connect_all() -> list[int | BaseException]:
        return await asyncio.gather(*map(connect, range(20)), return_exceptions=True)

    results = asyncio.run(connect_all())
    assert results[::2] == list(range(0, 20, 2))
    assert all(isinstance(result, ConnectionRefusedError) for result in results[1::2])
    assert max(sizes) == MAX_HANDSHAKES


def test_silent_node_turns_further_clients_away_but_delays_no_other_node() -> None:
    async def check() -> None:
        throttle = ConnectionThrottle(turn_timeout_s=0.01)
        answer = asyncio.Event()
        waiting = [
            asyncio.create_task(throttle.connect("n1", answer.wait)) for _ in range(MAX_HANDSHAKES)
        ]
        await asyncio.sleep(0)
        with pytest.raises(TimeoutError):
            await throttle.connect("n1", answer.wait)
        assert await throttle.connect("n2", lambda: asyncio.sleep(0, "connected")) == "connected"
        answer.set()
        await asyncio.gather(*waiting)
        assert await throttle.connect("n1", answer.wait)

    asyncio.run(check())
