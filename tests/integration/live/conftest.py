"""Fixtures for fixed ports, and for finding the processes that a test starts."""

from __future__ import annotations

import os
import signal
import socket
import uuid
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tests.support.live.leaked_processes import find_processes
from weaklink.harness.drivers.live.platforms.local.hosts import RUN_TOKEN_VARIABLE


@pytest.fixture
def ports() -> list[int]:
    """Return 15 consecutive free ports, enough for a cluster of three nodes.

    The ports are below the ephemeral range, and differ between pytest workers.
    """
    start = 20_000 + os.getpid() * 16 % 8_000
    return next(
        port_range for port_range in port_ranges(start) if all(map(is_port_free, port_range))
    )


def port_ranges(start: int) -> list[list[int]]:
    return [list(range(first, first + 15)) for first in range(start, 32_000, 16)]


def is_port_free(port: int) -> bool:
    """Return whether the port can be bound without SO_REUSEADDR, as some tests do."""
    with socket.socket() as sock:
        try:
            sock.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@pytest.fixture
def run_token(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Yield a token that marks the test's child processes, and kill them at teardown."""
    value = uuid.uuid4().hex
    monkeypatch.setenv(RUN_TOKEN_VARIABLE, value)
    yield value
    monkeypatch.delenv(RUN_TOKEN_VARIABLE)
    for pid in find_processes(value):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
