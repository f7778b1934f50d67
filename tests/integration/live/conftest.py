"""Ports for tests that fix them, and a token by which what they start is found again."""

from __future__ import annotations

import os
import signal
import socket
import uuid
from collections.abc import Iterator
from contextlib import suppress

import pytest

from tests.support.live.leaked_processes import find_processes
from weaklink.harness.drivers.live.hosts.local import RUN_TOKEN_VARIABLE

collect_ignore = ["programs", "services.py"]  # run as processes, not imported


@pytest.fixture
def ports() -> list[int]:
    """Fifteen free ports in a row: what a cluster of three takes. Below the machine's own choice of
    ports, and other ones in each of pytest's processes."""
    start = 20_000 + os.getpid() * 16 % 8_000
    return next(
        port_range for port_range in port_ranges(start) if all(map(is_port_free, port_range))
    )


def port_ranges(start: int) -> list[list[int]]:
    return [list(range(first, first + 15)) for first in range(start, 32_000, 16)]


def is_port_free(port: int) -> bool:
    """Whether nobody listens there, nor has so lately: a test binds it without asking for reuse."""
    with socket.socket() as sock:
        try:
            sock.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


@pytest.fixture
def run_token(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A word in the environment of all that a test starts; whatever has it at the end is killed."""
    value = uuid.uuid4().hex
    monkeypatch.setenv(RUN_TOKEN_VARIABLE, value)
    yield value
    monkeypatch.delenv(RUN_TOKEN_VARIABLE)
    for pid in find_processes(value):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
