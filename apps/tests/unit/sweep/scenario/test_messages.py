"""Messages that leave the system are effects."""

from typing import Any

import pytest

from apps.tests.support.fakes.intercepted_connection import FakeConnection
from weaklink.apps.intercept.steps import RequestRule, Step, StepEffect, StepEvent, StepKind
from weaklink.apps.sweep.scenario.messages import count_messages, find_outgoing_messages
from weaklink.apps.sweep.scenario.stores.ignored import IgnoreRules
from weaklink.nemesis.actions import CLIENTS


def make_event(
    label: str = "XADD orders", protocol: str = "redis", sender: str = "api", **fields: Any
) -> StepEvent:
    return StepEvent(Step(sender, "bus", label), StepKind.WRITE, 0, protocol=protocol, **fields)


@pytest.mark.parametrize(
    ("protocol", "labels", "expected"),
    [
        ("redis", ["PUBLISH orders", "PUBLISH wake", "deliver wake"], ["PUBLISH orders"]),
        ("redis", ["XADD orders, XTRIM orders", "LPUSH jobs"], ["XADD orders"]),
        ("redis", ["XADD orders", "XREADGROUP orders"], []),
        ("redis", ["SETEX celery-task-meta-*, PUBLISH celery-task-meta-*"], []),
        ("amqp", ["publish shop paid", "publish jobs", "deliver jobs"], ["publish shop paid"]),
        ("amqp", ["publish shop paid", "deliver invoices"], []),
        ("amqp", ["publish amq.gen-*", "publish *"], []),
        ("nats", ["PUB orders.*", "PUB jobs", "deliver jobs"], ["PUB orders.*"]),
        ("nats", ["PUB reply to prices", "PUB $JS.ACK.jobs.worker"], []),
        ("http", ["PUBLISH orders"], []),
    ],
)
def test_only_messages_without_a_consumer_are_outgoing(
    protocol: str, labels: list[str], expected: list[str]
) -> None:
    outgoing = find_outgoing_messages(make_event(label, protocol) for label in labels)
    assert [step.request for step in outgoing] == expected


def test_clients_are_neither_producers_nor_consumers() -> None:
    assert not find_outgoing_messages([make_event(sender=CLIENTS)])
    assert find_outgoing_messages([make_event(), make_event("XREAD orders", sender=CLIENTS)])


@pytest.mark.parametrize("pattern", ["bus.*", "PUBLISH shop.paid", "bus.PUBLISH shop.*"])
def test_message_can_be_ignored(pattern: str) -> None:
    events = [make_event("PUBLISH shop.paid")]
    assert find_outgoing_messages(events, IgnoreRules(["db.*"]))
    assert not find_outgoing_messages(events, IgnoreRules([pattern]))


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        ([make_event()], 1),
        ([make_event(sender="relay")], 1),
        ([make_event("XADD jobs")], 0),
        ([make_event(), make_event(is_reply=True, effect=StepEffect.LOSE_REPLY), make_event()], 1),
        ([make_event(effect=StepEffect.RESET)], 0),
        ([make_event(), make_event(is_reply=True, status="OOM")], 0),
        ([make_event(status="read-only"), make_event(errors=("read-only",))], 0),
        ([make_event(status="read-only"), make_event(errors=("read-only",), connection=2)], 1),
    ],
)
def test_accepted_messages_count_once(events: list[StepEvent], expected: int) -> None:
    effects = count_messages(events, find_outgoing_messages([make_event()]))
    assert sum(change.count for change in effects) == expected


@pytest.mark.parametrize("effect", [effect for effect in StepEffect if not effect.is_repeat])
def test_count_agrees_with_the_bytes_that_reach_the_broker(effect: StepEffect) -> None:
    message = b"*5\r\n$4\r\nXADD\r\n$6\r\norders\r\n$1\r\n*\r\n$4\r\nitem\r\n$3\r\ntea\r\n"
    connection = FakeConnection()
    tracker = connection.faults
    tracker.add_connection(connection.interceptor, connection.link)
    step = Step(*connection.link, "XADD orders")
    error = "loading" if effect.is_error else ""
    tracker.add_rule(RequestRule("fault", (), effect, error, step=step))
    tracker.take_trace()

    if message in connection.talk(message).to_server:
        connection.talk(b"", b"$3\r\n1-0\r\n")
    tracker.remove_rule("fault")

    trace = tracker.take_trace()
    assert any(event.effect is effect for event in trace)
    assert len(count_messages(trace, {step})) == connection.received.to_server.count(message)
