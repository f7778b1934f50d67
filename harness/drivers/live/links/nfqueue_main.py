"""The queue process, which delays, loses and reorders one host's packets through NFQUEUE.

An iptables rule diverts each link's packets to a separate kernel queue. The kernel keeps the
packets and reports only their IDs over netlink. This process returns a verdict for each ID when the
packet is due. It exits when its control pipe closes.

The process starts while a fault is being injected, so it avoids slow imports such as asyncio.
The constants are from linux/netlink.h and linux/netfilter/nfnetlink_queue.h.
"""

from __future__ import annotations

import errno
import os
import random
import select
import socket
import struct
import sys
import time
from collections.abc import Iterator, Sequence

import msgspec
from msgspec import Struct

from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.live.links.packet_schedule import PacketSchedule
from weaklink.nemesis.actions import DirectedLink, HealLinks, ShapeLinks
from weaklink.nemesis.runtime.link_rules import LinkFaults

NETLINK_NETFILTER = 12
SOL_NETLINK = 270
NETLINK_NO_ENOBUFS = 5
SO_RCVBUFFORCE = 33
NLMSG_ERROR = 2
NLM_F_REQUEST = 1
NLM_F_ACK = 4
NFQNL_MSG_PACKET = 0x300
NFQNL_MSG_VERDICT = 0x301
NFQNL_MSG_CONFIG = 0x302
NFQA_PACKET_HDR = 1
NFQA_VERDICT_HDR = 2
NFQA_CFG_CMD = 1
NFQA_CFG_PARAMS = 2
NFQA_CFG_QUEUE_MAXLEN = 3
NFQA_CFG_MASK = 4
NFQA_CFG_FLAGS = 5
NFQNL_CFG_CMD_BIND = 1
NFQNL_COPY_META = 1
NFQA_CFG_F_FAIL_OPEN = 1
NFQA_CFG_F_GSO = 4
NF_DROP = 0
NF_ACCEPT = 1
NETLINK_HEADER = struct.Struct("=IHHII")  # Length, type, flags, sequence number, port ID.
NETFILTER_HEADER = struct.Struct(">BBH")  # Address family, version, queue number.
ATTRIBUTE_HEADER = struct.Struct("=HH")  # Length, type.

QUEUE_NUMBERS = range(22_000, 23_000)  # Other software normally uses numbers close to 0.
QUEUE_LIMIT = 1_000_000  # Packets that wait on one link.
RECEIVE_BUFFER_BYTES = 32 << 20  # Each packet that is not yet read takes about 1 kB.
BATCH_SIZE = 256  # Packets per read loop or write, so that a flood cannot postpone releases.
READ_BYTES = 4096

QueueRequest = ShapeLinks | HealLinks


class QueueResponse(Struct, frozen=True):
    """The queue process's response to a request.

    Attributes:
        queue_numbers: For ShapeLinks, the kernel queue of each link, in the order of the request.
        evidence: For HealLinks, the number of packets that the fault affected, by effect.
    """

    queue_numbers: list[int] = []
    evidence: dict[str, int] = {}


class LinkQueue:
    """The kernel queue of one link, with a netlink socket that serves only this queue."""

    def __init__(self, schedule: PacketSchedule) -> None:
        """Bind the first free queue number, or raise OSError."""
        self.schedule = schedule
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        self._socket.setsockopt(SOL_NETLINK, NETLINK_NO_ENOBUFS, 1)
        try:
            self._socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, RECEIVE_BUFFER_BYTES)
        except PermissionError:  # In a user namespace, net.core.rmem_max limits the size.
            self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        # The kernel reports EPERM for a queue that belongs to another socket.
        for self.number in QUEUE_NUMBERS:
            if (error := self._bind()) != errno.EPERM:
                break
        if error:
            raise OSError(error, f"cannot bind a netfilter queue: {os.strerror(error)}")

    def fileno(self) -> int:
        return self._socket.fileno()

    def admit_packets(self) -> None:
        """Schedule the packets that the kernel has queued, and drop those that are lost."""
        lost = [
            packet_id
            for packet_id in self._read_packet_ids()
            if not self.schedule.admit(packet_id, time.monotonic_ns())
        ]
        self._send_verdicts(NF_DROP, lost)

    def release_due_packets(self) -> None:
        self._send_verdicts(NF_ACCEPT, self.schedule.pop_due(time.monotonic_ns()))

    def _bind(self) -> int:
        """Bind and configure the queue, and return the kernel's error number, or 0."""
        # With FAIL_OPEN, a packet passes undelayed if the queue or the socket's buffer is full.
        # With GSO, the kernel queues a large packet without segmenting it.
        flags = struct.pack(">I", NFQA_CFG_F_FAIL_OPEN | NFQA_CFG_F_GSO)
        attributes = {
            NFQA_CFG_CMD: struct.pack(">BxH", NFQNL_CFG_CMD_BIND, 0),
            NFQA_CFG_PARAMS: struct.pack(">IB", 0, NFQNL_COPY_META),
            NFQA_CFG_QUEUE_MAXLEN: struct.pack(">I", QUEUE_LIMIT),
            NFQA_CFG_MASK: flags,
            NFQA_CFG_FLAGS: flags,
        }
        self._socket.send(self._encode(NFQNL_MSG_CONFIG, attributes, NLM_F_ACK))
        while True:
            message = self._socket.recv(READ_BYTES)
            if NETLINK_HEADER.unpack_from(message)[1] == NLMSG_ERROR:
                return -int(struct.unpack_from("=i", message, NETLINK_HEADER.size)[0])

    def _read_packet_ids(self) -> Iterator[int]:
        for _ in range(BATCH_SIZE):
            try:
                message = self._socket.recv(READ_BYTES, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return
            # Other messages reject verdicts on packets that the kernel has discarded, as it does
            # when their interface goes down.
            if NETLINK_HEADER.unpack_from(message)[1] == NFQNL_MSG_PACKET:
                yield _parse_packet_id(message)

    def _send_verdicts(self, verdict: int, packet_ids: Sequence[int]) -> None:
        messages = [
            self._encode(
                NFQNL_MSG_VERDICT, {NFQA_VERDICT_HDR: struct.pack(">II", verdict, packet_id)}
            )
            for packet_id in packet_ids
        ]
        for start in range(0, len(messages), BATCH_SIZE):
            self._socket.send(b"".join(messages[start : start + BATCH_SIZE]))

    def _encode(self, message_type: int, attributes: dict[int, bytes], flags: int = 0) -> bytes:
        """Return a netlink request for this queue."""
        body = NETFILTER_HEADER.pack(socket.AF_UNSPEC, 0, self.number)
        for attribute, value in attributes.items():
            header = ATTRIBUTE_HEADER.pack(ATTRIBUTE_HEADER.size + len(value), attribute)
            body += header + value + bytes(-len(value) % 4)
        length = NETLINK_HEADER.size + len(body)
        return NETLINK_HEADER.pack(length, message_type, NLM_F_REQUEST | flags, 0, 0) + body


def _parse_packet_id(message: bytes) -> int:
    """Return the packet ID in an NFQNL_MSG_PACKET message."""
    offset = NETLINK_HEADER.size + NETFILTER_HEADER.size
    while True:
        length, attribute = ATTRIBUTE_HEADER.unpack_from(message, offset)
        if attribute == NFQA_PACKET_HDR:
            return int(struct.unpack_from(">I", message, offset + ATTRIBUTE_HEADER.size)[0])
        offset += length + -length % 4


class QueueServer:
    """Serves the controller's requests and the queues of all links."""

    def __init__(self, control: socket.socket) -> None:
        self._control = control
        self._faults = LinkFaults()
        # A queue stays bound after its faults heal, because closing it would drop its packets.
        self._queues: dict[DirectedLink, LinkQueue] = {}

    def serve(self) -> None:
        """Run until the control pipe closes."""
        while True:
            queues = list(self._queues.values())
            sources: list[socket.socket | LinkQueue] = [self._control, *queues]
            readable = select.select(sources, [], [], self._seconds_until_release())[0]
            for queue in queues:
                if queue in readable:
                    queue.admit_packets()
                queue.release_due_packets()
            if self._control in readable and not self._serve_request():
                return

    def _seconds_until_release(self) -> float | None:
        releases = (queue.schedule.next_release for queue in self._queues.values())
        earliest = min((release for release in releases if release is not None), default=None)
        return None if earliest is None else max(0, earliest - time.monotonic_ns()) / SECOND

    def _serve_request(self) -> bool:
        """Answer one request in the format of `ControlChannel`. Return False at end of file."""
        header = self._control.recv(4, socket.MSG_WAITALL)
        if not header:
            return False
        body = self._control.recv(int.from_bytes(header, "big"), socket.MSG_WAITALL)
        request = msgspec.msgpack.Decoder(QueueRequest).decode(body)
        response = msgspec.msgpack.encode(self._execute(request))
        self._control.sendall(len(response).to_bytes(4, "big") + response)
        return True

    def _execute(self, request: QueueRequest) -> QueueResponse:
        if isinstance(request, HealLinks):
            return QueueResponse(evidence=self._faults.heal(request.tag))
        self._faults.add(request)
        for link in request.links:
            if link not in self._queues:
                schedule = PacketSchedule(self._faults.rules_for(*link), random.random)
                self._queues[link] = LinkQueue(schedule)
        return QueueResponse(queue_numbers=[self._queues[link].number for link in request.links])


if __name__ == "__main__":
    # The inherited descriptor may be too high for select(). Its duplicate has a low number.
    QueueServer(socket.socket(fileno=os.dup(int(sys.argv[2])))).serve()
