"""Find the messages that leave the system through a broker, and present them as effects.

A message that a service consumes is checked by what its consumer does. Any other message is itself
an effect. Brokers deliver at least once, so publishing a message again is correct, and a trace has
no payloads that would tell a copy from a new message. The effect is therefore only that a channel,
stream, routing key or subject received something.

Messages from Redis scripts and from AMQP transactions are not seen.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator

from weaklink.apps.intercept.protocols.nats import REPLY_PREFIX
from weaklink.apps.intercept.steps import Step, StepEffect, StepEvent, StepKind
from weaklink.apps.sweep.effects.records import (
    ChangeKind,
    Effects,
    RowChange,
    TableChange,
    TableKey,
)
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.nemesis.actions import CLIENTS

# The labels that publish, by protocol. They exclude replies to a caller, and JetStream's API.
_PUBLICATIONS = {
    "redis": re.compile(r"(S?PUBLISH|XADD) "),
    "amqp": re.compile(r"publish (?!amq\.gen-|amq\.rabbitmq\.reply-to|\*$)"),
    "nats": re.compile(rf"PUB (?!{REPLY_PREFIX}|_INBOX|\$)"),
}
# What a producer does to a destination that it does not read.
_MAINTENANCE = re.compile(r"(XTRIM|XLEN|P?EXPIRE(AT)?|EXISTS|TYPE) ")
_DISCARDING_EFFECTS = (
    StepEffect.CRASH_BEFORE,
    StepEffect.CRASH_PROCESS,
    StepEffect.RESET,
    StepEffect.OUTAGE,
    StepEffect.SILENCE,
)


def find_outgoing_messages(
    events: Iterable[StepEvent], rules: IgnoreRules | None = None
) -> set[Step]:
    """Return the publications that no service of the system consumes.

    A destination is internal if a service uses its name in another way: it gets a delivery from
    it, reads it, or writes the Redis key whose changes the channel announces.

    Args:
        events: A trace without faults, which includes the work that the messages caused.
        rules: The plan's `observe.ignore`. A publication's label is the name of its table.
    """
    published: dict[Step, str] = {}
    used_names = defaultdict[str, set[str]](set)
    for event in events:
        for step in _list_broker_steps(event):
            if _PUBLICATIONS[event.protocol].match(step.request):
                published[step] = event.protocol
            elif not _MAINTENANCE.match(step.request):
                used_names[step.receiver] |= _get_names(step)

    outgoing = set()
    for step, protocol in published.items():
        used = used_names[step.receiver]
        if used & _get_names(step):
            continue
        if protocol == "amqp" and _has_unknown_binding(step.receiver, used, published):
            continue
        if rules is None or not _is_ignored(step, rules):
            outgoing.add(step)
    return outgoing


def count_messages(events: Iterable[StepEvent], outgoing: Collection[Step]) -> Effects:
    """Return one call for each outgoing destination for which the broker accepted any message.

    Args:
        events: The trace of the whole period. Results for parts of it must not be added up.
        outgoing: The result of `find_outgoing_messages`. Any service may send these messages.
    """
    expected = {_get_table_key(step) for step in outgoing}
    accepted = {_get_table_key(step) for step in _find_accepted_steps(events)}
    return tuple(TableChange(key, 1, (RowChange({}),)) for key in sorted(expected & accepted))


def _find_accepted_steps(events: Iterable[StepEvent]) -> set[Step]:
    """Return the steps that a broker confirmed, or that reached it and were not refused."""
    confirmed = set[Step]()
    forwarded = Counter[Step]()
    injected_errors: dict[int, str] = {}  # By connection. Later requests may get them too.
    for event in events:
        steps = list(_list_broker_steps(event))
        if event.is_reply and event.status:
            forwarded.subtract(steps)
        elif event.is_reply:
            confirmed.update(steps)
        elif event.status:
            injected_errors[event.connection] = event.status
        elif event.effect not in _DISCARDING_EFFECTS:
            if injected_errors.get(event.connection) not in event.errors:
                forwarded.update(steps)
    return confirmed | {step for step, count in forwarded.items() if count > 0}


def _list_broker_steps(event: StepEvent) -> Iterator[Step]:
    """Yield a service's read or write at a broker. A Redis transaction has several."""
    step = event.step
    is_access = event.kind in (StepKind.READ, StepKind.WRITE)
    if is_access and event.protocol in _PUBLICATIONS and step.sender != CLIENTS:
        for label in step.request.split(", "):
            yield Step(step.sender, step.receiver, label)


def _has_unknown_binding(broker: str, queues: set[str], published: Iterable[Step]) -> bool:
    """Return whether a service reads a queue that no message names. Any may be routed to it."""
    named = {name for step in published if step.receiver == broker for name in _get_names(step)}
    return not queues <= named


def _is_ignored(step: Step, rules: IgnoreRules) -> bool:
    return rules.is_ignored(step.receiver, "*") or rules.is_ignored(step.receiver, step.request)


def _get_names(step: Step) -> set[str]:
    return set(step.request.split()[1:])


def _get_table_key(step: Step) -> TableKey:
    return TableKey(step.receiver, step.request, ChangeKind.CALL)
