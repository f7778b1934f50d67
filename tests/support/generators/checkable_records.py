"""Generate the records of a small history file, valid or not, for any model of `weaklink check`."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from random import Random
from typing import Any

from msgspec import to_builtins

from tests.support.fakes.zookeeper_ensemble import FakeZkEnsemble
from tests.support.generators import recipe_histories as recipes
from tests.support.generators.any_model import ModelHistoryGenerator
from weaklink import MODELS
from weaklink.harness.history.history import History

Record = dict[str, Any]
# The name, the argument and the result of an operation, and perhaps more fields of its completion.
Step = tuple[Any, ...]

_FINAL = {"final?": True}
_MALFORMED = {"type": "info", "error": ["malformed", "sent no value"], "node": "n1"}


def _make_set(add: str, read: str) -> list[Step]:
    return [(add, 1, 1), (read, None, [1]), (add, 2, 2), (read, None, [1, 2])]


def _make_queue(take: str) -> list[Step]:
    return [("enqueue", 1, 1), ("enqueue", 2, 2), (take, None, 1), (take, None, 2)]


def _make_txn(*micro_ops: list[Any], f: str = "txn") -> Step:
    sent = [[name, key, None if name == "r" else value] for name, key, value in micro_ops]
    return f, sent, list(micro_ops)


def _make_transfer(amount: int) -> Step:
    transfer = {"from": "a", "to": "b", "amount": amount}
    return "transfer", transfer, transfer


_REGISTER: list[Step] = [
    ("write", 1, 1, {"position": 1, "node": "n1", "session": "a"}),
    ("read", None, 1, {"position": 1, "node": "n2", "session": "b"}),
    ("write", 2, 2, {"position": 2, "node": "n1", "session": "a"}),
    ("read", None, 2, {"position": 2, "node": "n1", "session": "c"}),
]
_COUNTER: list[Step] = [("add", 1, 1), ("read", None, 1), ("add", 2, 2), ("read", None, 3, _FINAL)]
_BANK: list[Step] = [
    ("read", None, {"a": 50, "b": 50}),
    _make_transfer(20),
    ("read", None, {"a": 30, "b": 70}),
    _make_transfer(5),
    ("read", None, {"a": 25, "b": 75}),
]
_REPLICATED_SET: list[Step] = [
    ("add", 1, 1),
    ("elements", None, [1], {"node": "n1"}),
    ("add", 2, 2),
    ("elements", None, [1, 2], {"node": "n2"}),
    ("elements", None, [1, 2], {"node": "n1"}),
]
# A correct sequential run for each model that has no generator of its own.
SCRIPTS: dict[str, list[Step]] = {
    "acked-queue": [
        ("enqueue", 1, 1),
        ("receive", None, 1),
        ("ack", 1, 1),
        ("receive", None, None),
    ],
    "adya": [
        ("insert", [1, [1, None]], [1, [1, None]]),
        ("insert", [2, [None, 2]], [2, [None, 2]]),
    ],
    "answers": [("read", None, 1), ("read", None, None, _MALFORMED)],
    "availability": _REGISTER,
    "bank": _BANK,
    "bounded-staleness": _REGISTER,
    "broadcast": _make_set("broadcast", "read"),
    "causal": [
        ("read-init", None, 0, {"position": 1, "link": "init"}),
        ("write", 1, 1, {"position": 2, "link": 1}),
        ("read", None, 1, {"position": 3, "link": 2}),
    ],
    "causal-reverse": _make_set("write", "read"),
    "comments": _make_set("write", "read"),
    "convergence": _REGISTER,
    "echo": [("echo", "a", "a"), ("echo", "b", "b")],
    "fresh-reads": _REPLICATED_SET,
    "g-counter": _COUNTER,
    "g-set": _make_set("add", "read"),
    "increments": [("add", 10, 10, {"type": "info"}), ("read", None, 0), ("read", None, 10)],
    "jepsen:counter": _COUNTER,
    "jepsen:set": _make_set("add", "read"),
    "kafka": [
        ("assign", [1], [1]),
        ("send", [["send", 1, 7]], [["send", 1, [0, 7]]]),
        ("send", [["send", 1, 8]], [["send", 1, [1, 8]]]),
        ("poll", [["poll"]], [["poll", {"1": [[0, 7], [1, 8]]}]]),
        ("assign", [1], [1], {"seek-to-beginning?": True}),
        ("poll", [["poll"]], [["poll", {"1": [[0, 7], [1, 8]]}]]),
    ],
    "list-append": [
        _make_txn(["append", "x", 1]),
        _make_txn(["r", "x", [1]], ["append", "x", 2]),
        _make_txn(["r", "x", [1, 2]]),
    ],
    "long-fork": [
        _make_txn(["w", 0, 1], f="write"),
        _make_txn(["r", 0, 1], ["r", 1, None], f="read"),
        _make_txn(["w", 1, 1], f="write"),
        _make_txn(["r", 0, 1], ["r", 1, 1], f="read"),
    ],
    "lost-writes": _REPLICATED_SET,
    "pn-counter": _COUNTER,
    "queue": _make_queue("dequeue"),
    "revisions": _REGISTER,
    "rising-versions": [
        ("write", 1, [1, 3]),
        ("read", None, [1, 3]),
        ("write", 2, [2, 7]),
        ("read", None, [2, 7]),
    ],
    "rw-register": [
        _make_txn(["w", "x", 1]),
        _make_txn(["r", "x", 1], ["w", "x", 2]),
        _make_txn(["r", "x", 2]),
    ],
    "rw-register:read-your-writes,monotonic-reads": _REGISTER,
    "sequential": [("write", 1, 1), ("read", 1, [1, ["1_1", "1_0"]])],
    "set-full": _make_set("add", "read"),
    "stats": _REGISTER,
    "total-queue": _make_queue("dequeue"),
    "transfers": _BANK,
    "unordered-queue": _make_queue("dequeue"),
}
RECIPES: dict[str, Callable[[recipes.SequentialRun], None]] = {
    "lock": recipes.plan_mutex,
    "zookeeper-barrier:2": recipes.plan_barrier,
    "zookeeper-config": recipes.plan_configuration,
    "zookeeper-counter": recipes.plan_counter,
    "zookeeper-leader": recipes.plan_election,
    "zookeeper-lock": recipes.plan_lock,
    "zookeeper-queue": recipes.plan_queue,
}
GENERATED_MODELS = (*MODELS, "zookeeper", *RECIPES, *SCRIPTS)


def generate_records(model: str, rng: Random) -> list[Record]:
    """Return the events of a history, in the order of their times."""
    if model in SCRIPTS:
        return _play_script(SCRIPTS[model], rng)
    if model in RECIPES:
        return _to_records(recipes.generate_changed_history(RECIPES[model], rng))
    if model in MODELS:
        return _to_records(ModelHistoryGenerator(rng, MODELS[model]()).generate(5))
    records = _to_records(FakeZkEnsemble(rng.randrange(10**6), sessions=2, paths=2).run(8))
    if rng.random() < 0.7:
        replies = [record for record in records if "position" in record]
        rng.choice(replies)["position"] -= 1
    return records


def _to_records(history: History) -> list[Record]:
    records: list[Record] = to_builtins(list(history.ops), enc_hook=str)
    for record in records:
        del record["index"]
    return records


def _play_script(script: list[Step], rng: Random) -> list[Record]:
    """Run a script on one object or on two keys, and change up to two of its operations."""
    is_transactional = any(isinstance(step[1], list) for step in script)
    keys = [{}] if is_transactional or rng.random() < 0.5 else [{"key": "x"}, {"key": "y"}]
    clients = rng.choice((1, 1, 2))
    calls = []
    for key in keys:
        for number, (f, argument, result, *extra) in enumerate(deepcopy(script)):
            start = 10 * (len(calls) + 1)
            common = {"process": number % clients, "f": f, **key}
            invocation = common | {"type": "invoke", "time": start, "value": argument}
            completion = common | {"type": "ok", "time": start + 5, "value": result}
            calls.append((invocation, completion | dict(*extra)))
    for _ in range(rng.randrange(3)):
        _change_call(calls, rng)
    return sorted((event for call in calls for event in call), key=lambda event: event["time"])


def _change_call(calls: list[tuple[Record, Record]], rng: Random) -> None:
    index = rng.randrange(len(calls))
    invocation, completion = calls[index]
    change = rng.choice(("result", "result", "result", "copy", "outcome", "drop"))
    if change == "result":
        completion["value"] = _change_value(completion["value"], rng)
    elif change == "copy":
        delay = max(call[1]["time"] for call in calls)
        first, last = (event | {"time": event["time"] + delay} for event in calls[index])
        calls.append((first, last))
    elif change == "outcome":
        outcome = rng.choice(("fail", "info"))
        completion |= {"type": outcome, "value": invocation["value"], "error": "timeout"}
    elif len(calls) > 1:
        del calls[index]


def _change_value(value: Any, rng: Random) -> Any:
    """Change one number or string in a value, or drop an element of a list."""
    if isinstance(value, dict) and value:
        key = rng.choice(list(value))
        return value | {key: _change_value(value[key], rng)}
    if isinstance(value, list) and value:
        index = rng.randrange(len(value))
        if all(type(item) is int for item in value) and rng.random() < 0.6:
            return value[:index] + value[index + 1 :]
        if isinstance(value[0], str):
            index = len(value) - 1  # Keep the name and the key of a micro-operation.
        return [*value[:index], _change_value(value[index], rng), *value[index + 1 :]]
    if type(value) is int:
        return rng.choice((value - 1, value + 1, value + 1, None))
    return 1 if value is None else None
