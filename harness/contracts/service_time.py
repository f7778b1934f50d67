"""Costs: how long a node is busy with a message of each kind, first in first out."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from difflib import get_close_matches
from typing import Annotated, Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos, serialize_duration
from weaklink.harness.base.options import (
    DURATION_PATTERN,
    Duration,
    Marker,
    OptionCode,
    OptionError,
    Options,
    Scalar,
    convert_value,
)
from weaklink.harness.contracts.state_machine import Message
from weaklink.harness.contracts.system import System, check_node, everyone, types_in
from weaklink.harness.history.formatting import few
from weaklink.harness.history.node_state import NodeId

SAID = 12  # kinds that are named where one was not known


def _parse_service_time(value: str | float) -> Nanos:
    time: Nanos = convert_value(Duration, value)
    if time and not isinstance(value, str):  # A bare number would mean seconds, per message.
        raise ValueError(f"a service time needs a unit, such as {value}ms or {value}us")
    return time


def _parse_factor(value: str | float) -> float:
    if isinstance(value, str) and not re.fullmatch(_FACTOR_PATTERN, value):
        raise ValueError(f"expected a factor such as 10x, got {value!r}")
    factor = float(value[:-1] if isinstance(value, str) else value)
    if factor < 0:
        raise OptionError((), f"expected 0 or more, got {value}", OptionCode.OUT_OF_RANGE)
    return factor


_FACTOR_PATTERN = r"\d+(\.\d+)?x"
_ServiceTime = Annotated[
    int,
    Scalar(
        "a duration such as 20ms",
        {
            "type": ["string", "number"],
            "pattern": f"^{DURATION_PATTERN}$",
            "minimum": 0,
            "maximum": 0,
        },
        _parse_service_time,
        serialize_duration,
    ),
]
_Factor = Annotated[
    float,
    Scalar(
        "a factor such as 10x",
        {"type": ["string", "number"], "pattern": f"^{_FACTOR_PATTERN}$", "minimum": 0},
        _parse_factor,
    ),
]


class Costs(Options, kw_only=False):
    """How long a simulated node is busy with each kind of message.

    A kind is a message's tag in lowercase, or `tag/operation` if one type of message carries
    several operations; the more specific kind wins. A message with several `entries` is charged
    once per entry.

    Attributes:
        receive: The time to handle a message of this kind.
        send: The time to send a message, by kind.
        nodes: A factor for all service times, by node.
    """

    receive: Annotated[Mapping[str, _ServiceTime], Marker.EXTRA_KEYS] = {}
    send: Mapping[str, _ServiceTime] = {}
    nodes: Mapping[NodeId, _Factor] = {}

    def __bool__(self) -> bool:
        return any(self.receive.values()) or any(self.send.values())


NO_COSTS = Costs()


class Kind(Struct, frozen=True):
    """The messages of one type, or only those whose `field` carries this operation."""

    type: type
    field: str = ""
    operation: str = ""


class Price(Struct):
    """The cost of a message of one type: `flat`, or `by` the operation in its `field`."""

    flat: Nanos = 0
    field: str = ""
    by: dict[str, Nanos] = {}
    has_entries: bool = False

    def of(self, message: Message) -> Nanos:
        """The time that this message costs."""
        cost = self.flat
        if self.by:
            cost = self.by.get(_operation(getattr(message, self.field)), cost)
        return cost * max(1, len(message.entries)) if self.has_entries else cost


class Service:
    """The time that messages cost at one node."""

    __slots__ = ("_receive", "_send")

    def __init__(self, costs: Costs, kinds: Mapping[str, Kind], times: float) -> None:
        self._receive = _prices(costs.receive, kinds, times)
        self._send = _prices(costs.send, kinds, times)

    def handling(self, message: Message) -> Nanos:
        """The time it takes to handle this message; 0 where its kind has no cost."""
        price = self._receive.get(type(message))
        return 0 if price is None else price.of(message)

    def sending(self, messages: Iterable[Message]) -> Nanos:
        """The time it takes to send these messages."""
        priced = ((self._send.get(type(message)), message) for message in messages)
        return sum(price.of(message) for price, message in priced if price is not None)


def services(costs: Costs, system: System) -> dict[NodeId, Service]:
    """A Service for each node and manager; none where no message has a cost. Every kind must be
    known."""
    if not costs:
        return {}
    kinds = kinds_of(system)
    return {node: Service(costs, kinds, costs.nodes.get(node, 1.0)) for node in everyone(system)}


def check_service_times(costs: Costs, system: System) -> Iterator[OptionError]:
    """Yield an error for each message kind or node in `service_times` that the system lacks."""
    known, nodes, root = kinds_of(system), everyone(system), "service_times"
    for times, path in ((costs.receive, (root,)), (costs.send, (root, "send"))):
        for kind in times:
            if kind not in known:
                message = f"{system.name!r} has no such message: {_hint(kind, known)}"
                yield OptionError((*path, kind), message, OptionCode.UNKNOWN_NAME)
    for node in costs.nodes:
        yield from check_node((root, "nodes", node), node, nodes)
    if costs.nodes and not costs:
        message = "no message has a service time that could be multiplied"
        yield OptionError((root, "nodes"), message, OptionCode.CONFLICT)


def _hint(word: str, known: Mapping[str, Kind]) -> str:
    """The kind that may have been meant, and some of the known kinds: those with similar names,
    then the system's own, then those of the systems inside it."""
    like = get_close_matches(word, sorted(known), n=SAID)
    room = next(iter(known.values())).type.__module__  # a system's own messages come first
    rest = sorted(known, key=lambda name: (known[name].type.__module__ != room, name))
    meant = f"did you mean {like[0]!r}? " if like else ""
    return f"{meant}Known: {few(dict.fromkeys([*like, *rest]), SAID)}"


def kinds_of(system: System) -> dict[str, Kind]:
    """The kinds of a system's messages by name. Where two tags differ in capitals only, the one in
    small letters has the small name, and the other its own."""
    carries = system.capabilities.carried_operations
    types = {_tag(type_): type_ for type_ in types_in(system.message)}
    kinds: dict[str, Kind] = {}
    for tag, type_ in types.items():
        name = tag if tag.lower() in types else tag.lower()
        kinds[name] = Kind(type_)
        if type_ in carries:
            field = carries[type_].field
            for operation in sorted(carries[type_].operations):
                kinds[f"{name}/{operation.lower()}"] = Kind(type_, field, operation.lower())
    return kinds


def _prices(
    costs: Mapping[str, Nanos], kinds: Mapping[str, Kind], times: float
) -> dict[type, Price]:
    prices: dict[type, Price] = {}
    for name, cost in costs.items():
        kind = kinds[name]
        price = prices.get(kind.type)
        if price is None:
            has_entries = "entries" in kind.type.__struct_fields__  # type: ignore[attr-defined]
            price = prices[kind.type] = Price(has_entries=has_entries)
        if kind.operation:
            price.field = kind.field
            price.by[kind.operation] = round(cost * times)
        else:
            price.flat = round(cost * times)
    return prices


def _operation(carried: Any) -> str:
    """The name of what a message carries: of an operation (text), or a command (a Struct)."""
    return (carried if isinstance(carried, str) else type(carried).__name__).lower()


def _tag(type_: Any) -> str:
    tag = type_.__struct_config__.tag
    return str(tag) if tag is not None else str(type_.__name__)
