"""The limits of a guest no longer apply once its replay has stopped."""

from __future__ import annotations

import socket
from typing import NamedTuple

import pytest

from weaklink.harness.drivers.vm import machine, protocol
from weaklink.harness.drivers.vm.inputs import FileServer, HostFiles
from weaklink.harness.drivers.vm.protocol import RequestKind

JOB = machine.GuestJob(seed=0, memory=0, command=(), environment={}, cwd="/", time_limit=100)


class SilentStop(NamedTuple):
    time: int

    def read_input(self, max_bytes: int) -> bytes:
        return b""


def serve_requests(kind: RequestKind, time: int, stop_time: int) -> None:
    host, kernel = socket.socketpair()
    with host, kernel:
        request = protocol.REQUEST_HEADER.pack(kind, 0, time, 0, 0, 0)
        kernel.sendall(request * machine.MAX_INTERRUPTIONS)
        kernel.shutdown(socket.SHUT_WR)
        files = FileServer(HostFiles(), {})
        machine._RequestLoop(JOB, files, lambda _: None, SilentStop(stop_time)).serve(host)


@pytest.mark.parametrize(("kind", "time"), [(RequestKind.SPIN, 50), (RequestKind.SEND, 200)])
def test_guest_may_spin_or_be_late_only_after_the_stop(
    kind: RequestKind, time: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(machine, "MAX_INTERRUPTIONS", 5)  # The requests must fit into the socket.
    serve_requests(kind, time, stop_time=time)
    with pytest.raises(machine._GuestFailedError):
        serve_requests(kind, time, stop_time=time + 1)
