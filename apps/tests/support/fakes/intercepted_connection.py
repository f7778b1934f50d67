"""Drive an `Interceptor` without sockets or a clock."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

from weaklink.apps.intercept.actions import DisruptRequests
from weaklink.apps.intercept.interceptor import Forwarding, Interceptor
from weaklink.apps.intercept.repetition import RequestCopy
from weaklink.apps.intercept.step_tracker import StepTracker
from weaklink.apps.intercept.steps import StepEffect


class FakeConnection:
    """An intercepted connection that accumulates what each end receives."""

    def __init__(self, source: str = "worker", chunk_size: int = 1 << 20) -> None:
        self.link = (source, "api")
        self.chunk_size = chunk_size
        self.affected: list[Any] = []
        self.faults = StepTracker({}, self.affected.append)
        self.random = Random(0).random
        self.copies: list[RequestCopy] = []
        self.open_copies: set[RequestCopy] = set()
        self.timers: list[tuple[int, Callable[[], object]]] = []
        self.interceptor = Interceptor(self.link, self.faults, self)
        self.received = Forwarding()

    def inject(self, effect: StepEffect, tag: str = "http", **fields: Any) -> None:
        fields |= {StepEffect.ERROR: {"error": "503"}, StepEffect.DELAY_REPLY: {"delay": 7}}.get(
            effect, {}
        )
        self.faults.add_rule(DisruptRequests(tag, (self.link,), effect, **fields))

    def reconnect(self) -> None:
        self.interceptor = Interceptor(self.link, self.faults, self)
        self.received = Forwarding()

    def call_later(self, delay: int, callback: Callable[[], object]) -> None:
        self.timers.append((delay, callback))

    def send_copy(self, copy: RequestCopy) -> Callable[[], None]:
        self.copies.append(copy)
        self.open_copies.add(copy)
        return lambda: self.open_copies.discard(copy)

    def run_timers(self) -> Forwarding:
        """Return what the two ends receive as time passes."""
        self.received = Forwarding()
        timers = self.timers
        self.timers = []
        for _, callback in sorted(timers, key=lambda timer: timer[0]):
            callback()
        return self.received

    def forward(self, output: Forwarding) -> None:
        total = self.received
        assert not (total.eof_to_server and (output.to_server or output.eof_to_server))
        assert not (total.eof_to_client and (output.to_client or output.eof_to_client))
        for name in Forwarding.__struct_fields__:
            setattr(total, name, getattr(total, name) + getattr(output, name))

    def talk(self, *turns: bytes) -> Forwarding:
        """Let the client and the server send in turn, and return what they received."""
        for index, data in enumerate(turns):
            for start in range(0, len(data), self.chunk_size):
                chunk = data[start : start + self.chunk_size]
                self.interceptor.feed(chunk, is_from_client=index % 2 == 0)
        return self.received

    def assert_forwards(self, *turns: bytes) -> None:
        """Assert that each turn arrives unchanged before the next one starts."""
        for index, data in enumerate(turns):
            self.received = Forwarding()
            expected = Forwarding(to_client=data) if index % 2 else Forwarding(to_server=data)
            assert self.talk(*[b""] * (index % 2), data) == expected
        self.received = Forwarding()
