"""Count the data that is not decoded, and decide whether its labels tell the requests apart."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping

from msgspec.structs import replace

from weaklink.apps.intercept.traffic import TrafficFlow, TrafficKind
from weaklink.harness.history.node_state import NodeId
from weaklink.nemesis.actions import DirectedLink

MAX_POSITION = 8
LATER_MESSAGE = "a later message"
_TLS_RECORD = re.compile(rb"[\x14-\x17]\x03")
_NUMBER = re.compile(rb"\d+")


def label_position(position: int) -> str:
    """Return the label of an undecoded request, given its position from 1."""
    return LATER_MESSAGE if position > MAX_POSITION else f"message {position}"


class TrafficLog:
    """The undecoded flows of a run. `services` has the service of each node.

    The position on a connection identifies a request only if all messages at that position are the
    same apart from their numbers. One message that it does not identify makes a flow ambiguous.
    """

    def __init__(self, services: Mapping[NodeId, str]) -> None:
        self._services = services
        self._sizes = defaultdict[TrafficFlow, Counter[int]](Counter)
        self._ambiguous: dict[TrafficFlow, str] = {}  # With the reason, if a decoder gave one.
        self._templates: dict[tuple[TrafficFlow, str, str], bytes] = {}

    def add_stream_data(self, link: DirectedLink, label: str, site: str, data: bytes) -> None:
        """Count data that the line of code `site` sends. `label` is "" if it starts no step."""
        flow = self._count(TrafficKind.POSITIONAL, link, 0, data)
        template = _NUMBER.sub(b"0", data)
        differs = self._templates.setdefault((flow, label, site), template) != template
        if differs or label in ("", LATER_MESSAGE) or _TLS_RECORD.match(data):
            self._ambiguous.setdefault(flow, "")

    def add_unlabeled_data(self, link: DirectedLink, data: bytes, reason: str) -> None:
        """Count data that has no label although the connection's protocol is known."""
        self._ambiguous[self._count(TrafficKind.POSITIONAL, link, 0, data)] = reason

    def add_datagram(self, link: DirectedLink, port: int, data: bytes) -> None:
        """Count a UDP datagram to a port of another node."""
        self._count(TrafficKind.DATAGRAM, link, port, data)

    def _count(self, kind: TrafficKind, link: DirectedLink, port: int, data: bytes) -> TrafficFlow:
        sender, receiver = (self._services.get(node, node) for node in link)
        flow = TrafficFlow(kind, sender, receiver, port)
        self._sizes[flow][len(data)] += 1
        return flow

    def list_flows(self) -> list[TrafficFlow]:
        """Return the flows in the order of their first messages."""
        flows = []
        for flow, sizes in self._sizes.items():
            kind = TrafficKind.AMBIGUOUS if flow in self._ambiguous else flow.kind
            reason = self._ambiguous.get(flow, "")
            flows.append(replace(flow, kind=kind, reason=reason).with_messages(sizes))
        return flows
