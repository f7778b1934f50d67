"""Read the kernel's view of a TCP connection, which includes segments that carry no data."""

from __future__ import annotations

import asyncio
import socket
import struct
import sys
from typing import NamedTuple

# The fields tcpi_state, tcpi_last_data_recv and tcpi_segs_in of Linux's `struct tcp_info`.
TCP_INFO_FIELDS = struct.Struct("=B51xI84xI")
ESTABLISHED = 1


class TcpActivity(NamedTuple):
    """What a connection has received.

    Attributes:
        is_open: Whether neither end has sent a FIN or a reset.
        idle_s: The time since the last data.
        segments: The number of segments, including keepalive probes.
    """

    is_open: bool
    idle_s: float
    segments: int


def read_tcp_activity(writer: asyncio.StreamWriter) -> TcpActivity | None:
    """Return what a connection has received, or None if it is closed or the system cannot tell."""
    if sys.platform != "linux" or writer.is_closing():
        return None
    sock = writer.get_extra_info("socket")
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_FIELDS.size)
    state, idle_ms, segments = TCP_INFO_FIELDS.unpack(info.ljust(TCP_INFO_FIELDS.size, b"\0"))
    return TcpActivity(state == ESTABLISHED, idle_ms / 1000, segments)
