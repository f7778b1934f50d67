"""An invalid key is explained: a small core, the edges that force it, and one sentence."""

from __future__ import annotations

import random
import re
from typing import Any

import pytest
from msgspec.structs import replace

from tests.support.builders.histories import MS, fault, merged, ok
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, UNKNOWN, CasRegister, KvAppend, Mutex, check
from weaklink.harness.analysis.fault_intervals import reigns
from weaklink.harness.contracts.checker import Anomaly, Verdict
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op


def explained(history: History, model: Any = CasRegister) -> Anomaly:
    result = check(history, model)
    assert result.verdict == Verdict.INVALID
    return result.anomalies[0]


def edges(anomaly: Anomaly) -> set[tuple[int, str, int]]:
    return {(e.source, e.kind, e.target) for e in anomaly.edges}


PARTITION = {"fault": "partition", "state": "installed", "shape": "[n1] | [n2 n3]"}


def stale(*more: list[Any]) -> History:
    """Write 4, write 7, then a read of 4: ops 0, 2 and the last."""
    return merged(
        ok(1, 2, 0, "write", 4, node="n1"),
        ok(3, 12_000, 1, "write", 7, node="n1"),
        ok(12_100, 12_312, 3, "read", 4, node="n2"),
        *more,
    )


def test_a_stale_read_is_told_with_who_when_and_after_what() -> None:
    anomaly = explained(stale())
    assert anomaly.sentence == (
        "read by process 3 through n2 returned 4 at 12.31 s, "
        "312 ms after write 7 by process 1 through n1 had been acknowledged"
    )
    assert (anomaly.at, anomaly.core, anomaly.key) == (4, (0, 4, 2), None)
    assert anomaly.window == (1 * MS, 12_312 * MS)
    assert edges(anomaly) == {(0, "wr", 4), (0, "ww", 2), (4, "rw", 2), (2, "rt", 4)}


def test_the_fault_in_force_is_named() -> None:
    anomaly = explained(stale(fault(12_271, "start-partition", **PARTITION)))
    assert anomaly.sentence.endswith("; 40 ms after partition [n1] | [n2 n3]")
    healed = fault(12_050, "stop-partition", fault="partition", state="healed")
    before = explained(stale(fault(11_000, "start-partition", **PARTITION), healed))
    assert "partition" not in before.sentence
    skipped = fault(12_271, "start-partition", fault="partition", state="skipped")
    assert "partition" not in explained(stale(skipped)).sentence


def test_the_graph_of_a_stale_read_is_a_cycle() -> None:
    import networkx as nx

    graph = explained(stale()).graph
    assert set(nx.find_cycle(graph, 4)) >= {(4, 2), (2, 4)}
    assert graph.edges[2, 4]["kind"] == "rt"


def test_operations_of_the_window_and_the_key_are_listed() -> None:
    other = ok(12_050, 12_060, 8, "read", None, key="z")
    keyed = merged(
        ok(1, 2, 0, "write", 4, key="a"),
        ok(3, 4, 0, "write", 7, key="a"),
        ok(5, 6, 7, "read", 7, key="a"),
        ok(7, 8, 3, "read", 4, key="a"),
        ok(9, 10, 7, "read", 7, key="a"),
        other,
    )
    anomaly = explained(keyed)
    assert (anomaly.key, anomaly.ops) == ("a", (0, 2, 4, 6))
    assert anomaly.sentence.startswith(
        'read of key "a" by process 3 returned 4 at 8 ms, 4 ms after'
    )


def test_a_value_that_nobody_wrote() -> None:
    never = explained(merged(ok(0, 1, 0, "read", 9)))
    assert (never.sentence, never.core) == (
        "read by process 0 returned 9 at 1 ms, which nobody had written",
        (0,),
    )
    failed = [(0, 1, "invoke", "write", 9), (1, 1, "fail", "write", 9, {"error": "busy"})]
    seen = explained(merged(failed, ok(2, 3, 0, "read", 9)))
    assert seen.core == (0, 2)
    assert seen.sentence == (
        "read by process 0 returned 9 at 3 ms, which only the failed write by process 1 (busy) "
        "asked for"
    )
    later = [(4, 1, "invoke", "write", 9), (5, 1, "fail", "write", 9)]
    assert explained(merged(ok(2, 3, 0, "read", 9), later)).core == (0,)
    elsewhere = [
        (0, 1, "invoke", "write", 9, {"key": "y"}),
        (1, 1, "fail", "write", 9, {"key": "y"}),
    ]
    assert explained(merged(elsewhere, ok(2, 3, 0, "read", 9, key="x"))).sentence == (
        'read of key "x" by process 0 returned 9 at 3 ms, which nobody had written'
    )
    saw = {"error": "precondition-failed", "observed": 2}
    refused = [(2, 3, "invoke", "cas", [1, 2]), (3, 3, "fail", "cas", [1, 2], saw)]
    assert explained(merged(ok(0, 1, 0, "write", 1), refused)).sentence == (
        "cas 1 -> 2 by process 3 was refused, having seen 2, at 3 ms, which nobody else asked for"
    )
    early = explained(merged(ok(0, 1, 0, "read", 9), ok(6, 7, 1, "write", 9)))
    assert early.sentence == "read by process 0 returned 9 at 1 ms, 5 ms before write 9 was called"
    assert edges(early) == {(0, "rt", 2), (2, "wr", 0)}


def test_nothing_after_something() -> None:
    anomaly = explained(merged(ok(0, 1, 0, "write", 1), ok(2, 3, 1, "read", None)))
    assert anomaly.sentence == (
        "read by process 1 returned nothing at 3 ms, 2 ms after write 1 by process 0 had been "
        "acknowledged"
    )
    assert edges(anomaly) == {(0, "rt", 2), (2, "rw", 0)}


def test_reads_that_go_back() -> None:
    anomaly = explained(
        merged(
            ok(0, 90, 8, "write", 1),
            ok(0, 90, 9, "write", 2),
            ok(1, 2, 1, "read", 1),
            ok(3, 4, 1, "read", 2),
            ok(5, 6, 1, "read", 1),
        )
    )
    assert anomaly.sentence == (
        "read by process 1 returned 1 at 6 ms, 2 ms after a read by process 1 had returned 2"
    )
    assert len(anomaly.core) == 5


def test_compare_and_sets_that_exclude_each_other() -> None:
    twice = explained(merged(ok(0, 1, 0, "cas", [None, 5]), ok(2, 3, 1, "cas", [None, 6])))
    assert "both took effect" in twice.sentence
    circle = explained(merged(ok(0, 3, 0, "cas", [1, 2]), ok(0, 3, 1, "cas", [2, 1])))
    assert circle.sentence.endswith("each follows only from another of them")


def unanswered(start: float, process: int, f: str, value: Any) -> list[Any]:
    return [(start, process, "invoke", f, value), (start + 1, process, "info", f, value)]


def test_who_saw_a_compare_and_set_without_an_answer_is_of_the_core() -> None:
    """Without the read the first of the two may never have happened, and nothing is wrong."""
    twice = explained(
        merged(
            unanswered(0, 0, "cas", [None, 5]),
            ok(2, 3, 1, "cas", [None, 6]),
            ok(4, 5, 2, "read", 5),
        )
    )
    assert twice.core == (4, 0, 2)
    assert twice.sentence.endswith(
        "was there only once; what had no answer is known from read by process 2 returned 5 at 5 ms"
    )
    circle = explained(
        merged(
            unanswered(0, 0, "cas", [1, 2]),
            unanswered(0, 1, "cas", [2, 1]),
            ok(4, 5, 2, "read", 2),
        )
    )
    assert set(circle.core) == {0, 1, 4}
    chain = explained(
        merged(
            ok(0, 1, 0, "write", 1),
            ok(2, 3, 0, "cas", [1, 2]),
            ok(4, 5, 0, "cas", [2, 3]),
            ok(6, 7, 1, "read", 1),
        )
    )
    assert chain.sentence == (
        "read by process 1 returned 1 at 7 ms, 4 ms after cas 1 -> 2 by process 0 had been "
        "acknowledged"
    )


def test_values_that_come_again_are_told_by_what_it_could_have_been() -> None:
    many = [ok(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(40)]
    reads = [ok(2 * i + 1.2, 2 * i + 1.5, 1, "read", i % 2) for i in range(40)]
    anomaly = explained(merged(*many, *reads, ok(100, 101, 2, "read", 0)))
    assert anomaly.sentence == (
        "read by process 2 returned 0 at 101 ms, 21.5 ms after a read by process 1 had returned 1, "
        "when the value could only have been 1"
    )
    assert len(anomaly.core) <= 3


def test_a_long_read_is_told_all_that_it_could_have_returned() -> None:
    """Also what was overwritten before it returned, and what nobody else could have told."""
    anomaly = explained(
        merged(
            ok(0, 1, 0, "write", 1),
            ok(2, 20, 1, "read", 9),
            ok(3, 4, 0, "write", 2),
            ok(5, 6, 0, "write", 1),
            unanswered(7, 2, "write", 3),
            ok(21, 22, 0, "write", 9),
        )
    )
    assert anomaly.sentence.endswith("when the value could only have been 1, 2 or 3")


def test_late_in_a_long_history_a_read_is_also_told_all_that_it_could_have_returned() -> None:
    """The write of 3 makes no difference to the contradiction."""
    writes = [ok(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(400)]
    late = ok(800, 803, 1, "read", 0), ok(801, 802, 2, "write", 3)
    assert explained(merged(*writes, *late)).sentence.endswith("only have been 1 or 3")


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_the_values_that_are_named_and_no_others_could_have_been_read(
    name: str, seeds: Seeds
) -> None:
    model = MODELS[name]()
    told = 0
    usual = [*range(200), 451613924]  # the last: two reads return at one time
    for seed in seeds(usual):
        history = linearizability.Dice(
            random.Random(f"possible/{name}/{seed}"), model, name
        ).history()
        result = check(history, model)
        only = result.anomalies and re.search(r"only have been (.*)$", result.anomalies[0].sentence)
        if not only:
            continue
        at = history.partner[result.anomalies[0].at]
        if history.ops[at].f != "read":
            continue
        told += 1
        named = set(re.split(", | or ", only[1]))
        tried, legal = (None, *range(5)), set()
        for value in tried:
            answer = replace(history.ops[at], value=value)
            asked = History([*history.ops[:at], answer, *history.ops[at + 1 :]])
            if linearizability.is_linearizable(model, asked, answer):
                legal.add(formatting.value(value))
        assert legal == named & {formatting.value(value) for value in tried}, history.ops
    assert told > seeds.cases / 40


def test_thousands_of_writes_without_an_answer_do_not_get_into_the_core() -> None:
    open_ = [unanswered(2 * i, 10 + i, "write", 5) for i in range(3_100)]
    writes = [ok(7_000 + 2 * i, 7_001 + 2 * i, 0, "write", i % 2) for i in range(50)]
    anomaly = explained(merged(*open_, *writes, ok(8_000, 8_001, 1, "read", 0)))
    assert (len(anomaly.core), anomaly.more, anomaly.verified) == (2, 0, True)


def test_other_models_are_explained_too() -> None:
    held = explained(merged(ok(0, 1, 0, "acquire", None), ok(2, 3, 1, "acquire", None)), Mutex)
    assert held.sentence == (
        "acquire by process 1 was acknowledged at 3 ms, 2 ms after acquire by process 0 had been "
        "acknowledged, when the lock could only have been held"
    )
    text = merged(ok(0, 1, 0, "put", "a"), ok(2, 3, 0, "append", "b"), ok(4, 5, 1, "get", "a"))
    assert explained(text, KvAppend).sentence == (
        'get by process 1 returned "a" at 5 ms, 2 ms after append "b" by process 0 had been '
        'acknowledged, when the value could only have been "ab"'
    )


def appended(texts: list[str]) -> list[list[Any]]:
    """Each is appended, and all that there is then is read."""
    rows = []
    for i, text in enumerate(texts):
        rows.append(ok(4 * i, 4 * i + 1, 0, "append", text))
        rows.append(ok(4 * i + 2, 4 * i + 3, 1, "get", "".join(texts[: i + 1])))
    return rows


@pytest.mark.parametrize("count", [10, 30, 400])
def test_a_lost_append_is_told_by_it_and_the_get_after_it(count: int) -> None:
    texts = [f"{i % 7} " for i in range(count)]
    there = "".join(texts)
    end = 4 * count
    lost = (ok(end, end + 1, 0, "append", "z"), ok(end + 2, end + 3, 1, "get", there))
    anomaly = explained(merged(*appended(texts), *lost), KvAppend)
    assert anomaly.core == (end, end + 2)
    assert anomaly.verified
    assert (
        ', 2 ms after append "z" by process 0 had been acknowledged, when the value could only '
        f"have been {formatting.value(there + 'z')}"
    ) in anomaly.sentence


def test_long_texts_are_told_by_their_ends_where_they_differ() -> None:
    there = "x 1 2 y" * 30
    history = merged(
        ok(0, 1, 0, "put", there), ok(2, 3, 0, "append", "x 3 4 y"), ok(4, 5, 1, "get", there)
    )
    sentence = explained(history, KvAppend).sentence
    assert re.search(r'returned "\.\.\.[^"]*x 1 2 y" at', sentence)
    assert re.search(r'only have been "\.\.\.[^"]*x 3 4 y"$', sentence)


class Bank:
    """Accounts a and b, between which money is moved."""

    def initial(self) -> Any:
        return (("a", 10), ("b", 10))

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        held = dict(state)
        if f == "balance":
            return state if result in (UNKNOWN, held[value]) else None
        source, target, amount = value
        held[source] -= amount
        held[target] += amount
        return tuple(sorted(held.items()))


def test_what_an_operation_of_a_model_of_ones_own_was_answered_is_told() -> None:
    moved = ok(0, 1, 0, "transfer", ["a", "b", 10])
    asked = [(2, 1, "invoke", "balance", "a"), (3, 1, "ok", "balance", 10)]
    assert explained(merged(moved, asked), Bank()).sentence == (
        'balance "a" by process 1 returned 10 at 3 ms, 2 ms after transfer ["a", "b", 10] by '
        'process 0 had been acknowledged, when the value could only have been [["a", 0], ["b", 20]]'
    )


def test_a_lost_append_is_told_without_those_that_say_nothing_of_it() -> None:
    """Others were under way all the time, and may have been done or not."""
    late = [unanswered(1 + i / 10, 9 - i, "append", text) for i, text in enumerate("abc")]
    texts = appended(list("abcdefgh"))
    more = (ok(40, 41, 0, "append", "z"), ok(39, 43, 2, "append", "d"))
    anomaly = explained(merged(*texts, *late, *more, ok(42, 43, 1, "get", "abcdefgh")), KvAppend)
    assert len(anomaly.core) == 2


def test_a_history_without_times_is_told_without_them() -> None:
    rows = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", 2)]
    ops = [Op(i, i, 0, type_, f, value) for i, (type_, f, value) in enumerate(rows)]
    sentence = explained(History(ops, timed=False)).sentence
    assert sentence == "read by process 0 returned 2, which nobody had written"


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_every_story_of_unique_values_is_small_and_true(name: str, seeds: Seeds) -> None:
    """The core alone has no order; its edges are a cycle wherever two orders exclude each other."""
    import networkx as nx

    told = 0
    for seed in seeds(150):
        rng = random.Random(f"stories/{name}/{seed}")
        history = linearizability.Dice(rng, CasRegister(), name).history()
        result = check(history, CasRegister)
        if result.verdict != Verdict.INVALID or result.data["algorithms"] != {"unique values": 1}:
            continue
        told += 1
        anomaly = result.anomalies[0]
        assert anomaly.at in anomaly.core
        if name == "register":
            assert len(anomaly.core) <= 6
        kept = {history.ops[i].process for i in anomaly.core}
        assert kept
        whole = [op for i, op in enumerate(history.ops) if _of_core(history, i, anomaly.core)]
        assert not linearizability.is_linearizable(CasRegister(), History(whole)), (
            history.ops,
            anomaly,
        )
        is_refused = anomaly.kind == "refused though its value was there"
        if not is_refused and "before" not in anomaly.sentence and " after " in anomaly.sentence:
            assert nx.find_cycle(anomaly.graph), (history.ops, anomaly)
    assert told > seeds.cases / 15


def _of_core(history: History, i: int, core: tuple[int, ...]) -> bool:
    return i in core or history.partner[i] in core


@pytest.mark.parametrize(
    ("model", "put", "take", "nobody"),
    [
        ("register", "write", "read", "written"),
        ("fifo-queue", "enqueue", "dequeue", "put in"),
        ("set", "add", "read", "added"),
        ("append-list", "append", "read", "appended"),
    ],
)
def test_a_value_that_only_looks_like_what_was_written_is_told(
    model: str, put: str, take: str, nobody: str
) -> None:
    for written, seen in ((1, "1"), (1, 1.0), ("1", 1)):
        answer = [written, seen] if model in ("set", "append-list") else seen
        taken = [(2, 1, "invoke", take, None), (3, 1, "ok", take, answer)]
        sentence = explained(merged(ok(0, 1, 0, put, written), taken), model).sentence
        value = formatting.value(written)
        assert sentence.endswith(f"nobody had {nobody} ({value} was, which is another value)")


def test_a_restart_meanwhile_is_named() -> None:
    kill = fault(11_000, "kill", fault="kill", state="installed", targets=["n2"])
    back = fault(12_211, "start", fault="kill", state="healed")
    assert explained(stale(kill, back)).sentence.endswith("; 100 ms after the restart of n2")
    cut = fault(11_500, "start-partition", **PARTITION)
    assert explained(stale(kill, cut, back)).sentence.endswith(
        "; 811 ms after partition [n1] | [n2 n3], 100 ms after the restart of n2"
    )


def role(time: float, node: str, name: str, epoch: int, group: int = 0) -> list[Any]:
    value = [name, epoch, *([group] if group else [])]
    return [(time, "watch", "info", "role", value, {"node": node})]


def test_an_epoch_that_began_meanwhile_is_named() -> None:
    first = [*role(0, "n1", "head", 3), *role(0, "n3", "tail", 3), *role(0, "m1", "manager", 9)]
    second = [*role(12_050, "n2", "head", 4), *role(12_051, "n3", "tail", 4)]
    assert explained(stale(first)).sentence.endswith("had been acknowledged")
    assert explained(stale(first, second)).sentence.endswith(
        "; 262 ms after epoch 4 began (head n2, tail n3)"
    )
    cut = fault(12_271, "start-partition", **PARTITION)
    assert explained(stale(first, second, cut)).sentence.endswith(
        "; 40 ms after partition [n1] | [n2 n3], 262 ms after epoch 4 began (head n2, tail n3)"
    )


def test_who_led_is_told_for_each_group() -> None:
    lines = [
        *role(0, "n1", "leader", 1), *role(5, "n2", "follower", 2), *role(7, "n2", "leader", 2),
        *role(8, "n1", "leader", 1), *role(9, "n4", "head", 1, 2),
    ]  # fmt: skip
    history = merged(lines, ok(10, 11, 0, "read", None))
    assert [(band.start // MS, band.end // MS, band.label) for band in reigns(history)] == [
        (0, 5, "group 0, epoch 1: leader n1"),
        (5, 11, "group 0, epoch 2: leader n2"),
        (9, 11, "group 2, epoch 1: head n4"),
    ]


FAILED_ADD = [(0, 0, "invoke", "add", 1), (1, 0, "fail", "add", 1)]
REFUSAL = {"error": "precondition-failed", "observed": 2}
SAW_IT = [(1, 1, "invoke", "cas", [2, 3]), (2, 1, "fail", "cas", [2, 3], REFUSAL)]


def answered(start: float, end: float, process: int, f: str, value: Any, answer: Any) -> list[Any]:
    return [(start, process, "invoke", f, value), (end, process, "ok", f, answer)]


@pytest.mark.parametrize(
    ("model", "parts", "said"),
    [
        ("set", [FAILED_ADD, answered(2, 3, 0, "read", None, [1])],
         "with 1, which only the failed add by process 0 asked for"),
        ("cas-register", [ok(0, 9, 0, "write", 2), SAW_IT, ok(10, 11, 0, "write", 2)],
         "though that is the value it compared with"),
        ("multi-register", [answered(0, 1, 0, "txn", [["w", "x", 3], ["r", "x", None]],
                                     [["w", "x", 3], ["r", "x", 2]])],
         "though it had written 3 and then read 2"),
        ("counter", [answered(0, 1, 0, "increment", 3, 3), answered(2, 9, 1, "increment", 1, 6),
                     answered(3, 10, 2, "increment", 2, 6)], "both came to 6"),
        ("counter", [answered(0, 1, 0, "increment", 1, 0)], "which is less than was added"),
        ("versioned-register", [answered(0, 1, 0, "write", "a", 2)],
         "with 2, though nothing can have made version 1 by then"),
        ("priority-queue", [ok(0, 1, 0, "insert", [1, "b"]),
                            answered(2, 3, 1, "extract-min", None, "b")],
         'nobody had put in ([1, "b"] was, which is another value)'),
    ],
)  # fmt: skip
def test_what_is_to_blame_is_named(model: str, parts: list[Any], said: str) -> None:
    assert explained(merged(*parts), model).sentence.endswith(said)


def test_a_core_says_from_where_it_has_no_order() -> None:
    """Where it rests on too many answers to list them."""
    early = [(f, "a") for _ in range(30) for f in ("enqueue", "dequeue")]
    first = [*early, ("enqueue", "a"), ("enqueue", "b"), ("dequeue", "a")]
    takes = [*first, ("enqueue", "a"), ("dequeue", "a")]
    rows = [
        answered(2 * i, 2 * i + 1, 0, f, value if f == "enqueue" else None, value)
        for i, (f, value) in enumerate(takes)
    ]
    assert explained(merged(*rows), "fifo-queue").starts == ('["b"]',)
