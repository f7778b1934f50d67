"""Resolve a plan's `service_times` to the cost of each message type of a system."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from difflib import get_close_matches
from typing import Any

from msgspec import Struct

from weaklink.harness.base.durations import Nanos
from weaklink.harness.base.options import OptionCode, OptionError
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.base.text import join_truncated
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.interfaces.service_time import ServiceTimes
from weaklink.harness.interfaces.state_machine import Message
from weaklink.harness.interfaces.system import System, all_node_ids, check_node, union_members

DEFAULT_KIND = "default"  # Stands for every message that is not listed.
MAX_SUGGESTED_KINDS = 12  # How many kinds the error for an unknown kind lists.


class MessageKind(Struct, frozen=True):
    """A kind of message that can have a service time.

    Attributes:
        type: The message type.
        field: The field that carries the operation, if the type carries several.
        operation: Restricts the kind to messages with this operation. Empty for all messages.
    """

    type: type
    field: str = ""
    operation: str = ""


class MessageCost(Struct):
    """The service time of one message type, in nanoseconds.

    Attributes:
        default: The time for operations that are not in `by_operation`.
        field: The field of the message that carries the operation.
        by_operation: The times of specific operations.
        has_entries: Whether the time is charged once for each of the message's `entries`.
    """

    default: Nanos = 0
    field: str = ""
    by_operation: dict[str, Nanos] = {}
    has_entries: bool = False

    def time_for(self, message: Message) -> Nanos:
        """Return the service time of a message, in nanoseconds."""
        cost = self.default
        if self.by_operation:
            cost = self.by_operation.get(_operation_name(getattr(message, self.field)), cost)
        return cost * max(1, len(message.entries)) if self.has_entries else cost


class NodeServiceTimes:
    """The service times of one node, scaled by its factor.

    `service_times` are the plan's times by message name, and `kinds` resolves those names to
    message classes. `factor` multiplies all times for this node.
    """

    __slots__ = ("_receive", "_send")

    def __init__(
        self, service_times: ServiceTimes, kinds: Mapping[str, MessageKind], factor: float
    ) -> None:
        self._receive = _build_message_costs(service_times.receive, kinds, factor)
        self._send = _build_message_costs(service_times.send, kinds, factor)

    def receive_time(self, message: Message) -> Nanos:
        """Return the time to handle a message, in nanoseconds. The default is 0."""
        cost = self._receive.get(type(message))
        return 0 if cost is None else cost.time_for(message)

    def send_time(self, messages: Iterable[Message]) -> Nanos:
        """Return the total time to send these messages, in nanoseconds."""
        with_costs = ((self._send.get(type(message)), message) for message in messages)
        return sum(cost.time_for(message) for cost, message in with_costs if cost is not None)


def build_node_service_times(
    service_times: ServiceTimes, system: System
) -> dict[NodeId, NodeServiceTimes]:
    """Return how long each simulated node takes to process each message type, by node.

    The result is empty if all times are zero. `service_times` must have passed
    `check_service_times`.
    """
    if not service_times:
        return {}
    kinds = list_message_kinds(system)
    return {
        node: NodeServiceTimes(service_times, kinds, service_times.nodes.get(node, 1.0))
        for node in all_node_ids(system)
    }


def check_service_times(service_times: ServiceTimes, system: System) -> Iterator[OptionError]:
    """Yield an error for each message kind or node in `service_times` that the system lacks."""
    known_kinds = list_message_kinds(system)
    nodes = all_node_ids(system)
    root = "service_times"
    for times, path in ((service_times.receive, (root,)), (service_times.send, (root, "send"))):
        for kind in times:
            if kind not in known_kinds and kind != DEFAULT_KIND:
                message = (
                    f"{system.name!r} has no such message: {_suggest_kinds(kind, known_kinds)}"
                )
                yield OptionError((*path, kind), message, OptionCode.UNKNOWN_NAME)
    for node in service_times.nodes:
        yield from check_node((root, "nodes", node), node, nodes)
    if service_times.nodes and not service_times:
        message = "per-node factors have no effect, because no message has a service time"
        yield OptionError((root, "nodes"), message, OptionCode.CONFLICT)


def _suggest_kinds(unknown: str, kinds: Mapping[str, MessageKind]) -> str:
    """Return a "did you mean" hint for an unknown message name, with a list of valid names.

    Similar names are listed first, then the system's own messages, then those of embedded systems.
    """
    similar = get_close_matches(unknown, sorted(kinds), n=MAX_SUGGESTED_KINDS)
    system_module = next(iter(kinds.values())).type.__module__  # a system's own messages come first
    rest = sorted(kinds, key=lambda name: (kinds[name].type.__module__ != system_module, name))
    known = join_truncated(dict.fromkeys([*similar, *rest]), MAX_SUGGESTED_KINDS)
    if suggestion := find_suggestion(unknown, kinds):
        return f"{suggestion.question} Known: {known}"
    return f"Known: {known}"


def list_message_kinds(system: System) -> dict[str, MessageKind]:
    """Return the message types to which a test plan can assign a processing time.

    The keys are the names that a plan uses. A name is normally the type's serialization tag in
    lowercase. The tag keeps its case if the lowercase form is already a tag.

    A message type that can carry different operations also gets one `name/operation` entry for each
    operation.
    """
    carried = system.capabilities.carried_operations
    types = {_message_tag(type_): type_ for type_ in union_members(system.message)}
    kinds: dict[str, MessageKind] = {}
    for tag, type_ in types.items():
        name = tag if tag.lower() in types else tag.lower()
        kinds[name] = MessageKind(type_)
        if type_ in carried:
            field = carried[type_].field
            for operation in sorted(carried[type_].operations):
                kinds[f"{name}/{operation.lower()}"] = MessageKind(type_, field, operation.lower())
    return kinds


def _build_message_costs(
    service_times: Mapping[str, Nanos], kinds: Mapping[str, MessageKind], factor: float
) -> dict[type, MessageCost]:
    """Convert processing times by message name to costs by message class, scaled by `factor`.

    `kinds` resolves each name in `service_times` to its message class and operation.
    """
    times = dict(service_times)
    if default := times.pop(DEFAULT_KIND, 0):
        times = {name: default for name, kind in kinds.items() if not kind.operation} | times
    costs: dict[type, MessageCost] = {}
    for name, nanos in times.items():
        kind = kinds[name]
        cost = costs.get(kind.type)
        if cost is None:
            has_entries = "entries" in kind.type.__struct_fields__  # type: ignore[attr-defined]
            cost = costs[kind.type] = MessageCost(has_entries=has_entries)
        if kind.operation:
            cost.field = kind.field
            cost.by_operation[kind.operation] = round(nanos * factor)
        else:
            cost.default = round(nanos * factor)
    return costs


def _operation_name(carried: Any) -> str:
    return (carried if isinstance(carried, str) else type(carried).__name__).lower()


def _message_tag(type_: Any) -> str:
    """Return the msgspec tag that identifies a message class on the wire, or else its name."""
    tag = type_.__struct_config__.tag
    return str(tag) if tag is not None else str(type_.__name__)
