"""An invalid key is explained by a small counterexample, its edges and one sentence."""

from __future__ import annotations

import random
import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from bench.performance.checking.cases import CheckCase, write_history
from tests.support.builders.histories import MS, build_history, fault_op, ok_op
from tests.support.oracles import linearizability
from tests.support.seeds import Seeds
from weaklink import MODELS, UNKNOWN, CasRegisterModel, KvAppendModel, MutexModel, check
from weaklink.checker.interface import Verdict
from weaklink.checker.linearizability.prove import possible_states
from weaklink.checker.proof.anomaly import Anomaly
from weaklink.harness.history import formatting
from weaklink.harness.history.history import History
from weaklink.harness.history.op import Op
from weaklink.nemesis.recorded.tenures import find_tenures


def first_anomaly(history: History, model: Any = CasRegisterModel) -> Anomaly:
    result = check(history, model)
    assert result.verdict == Verdict.INVALID
    return result.anomalies[0]


def edge_set(anomaly: Anomaly) -> set[tuple[int, str, int]]:
    return {(e.source.op, e.kind, e.target.op) for e in anomaly.proof.cycle}


PARTITION = {"fault": "partition", "state": "installed", "description": "[n1] | [n2 n3]"}


def stale_read_history(*extra: list[Any]) -> History:
    """Build a history that writes 4, writes 7 and then reads 4 (ops 0, 2 and 4)."""
    return build_history(
        ok_op(1, 2, 0, "write", 4, node="n1"),
        ok_op(3, 12_000, 1, "write", 7, node="n1"),
        ok_op(12_100, 12_312, 3, "read", 4, node="n2"),
        *extra,
    )


def test_stale_read_explanation_names_process_time_and_write() -> None:
    anomaly = first_anomaly(stale_read_history())
    assert anomaly.description == (
        "read by process 3 through n2 returned 4 at 12.31 s, "
        "312 ms after write 7 by process 1 through n1 had been acknowledged"
    )
    assert (anomaly.proof.culprit, anomaly.proof.ops, anomaly.key) == (4, (0, 2, 4), None)
    assert anomaly.window == (1 * MS, 12_312 * MS)
    assert edge_set(anomaly) == {(4, "rw", 2), (2, "rt", 4)}
    assert [anomaly.proof.list_evidence(edge) for edge in anomaly.proof.cycle] == [[], [0]]


def test_active_fault_is_named() -> None:
    anomaly = first_anomaly(stale_read_history(fault_op(12_271, "start-partition", **PARTITION)))
    assert (
        anomaly.fault_context
        == "; 40 ms after the start of the partition of n1 from the other nodes"
    )
    assert "partition" not in anomaly.description
    healed = fault_op(12_050, "stop-partition", fault="partition", state="healed")
    before = first_anomaly(
        stale_read_history(fault_op(11_000, "start-partition", **PARTITION), healed)
    )
    assert "partition" not in before.description
    skipped = fault_op(12_271, "start-partition", fault="partition", state="skipped")
    assert "partition" not in first_anomaly(stale_read_history(skipped)).description


def test_the_graph_of_a_stale_read_is_a_cycle() -> None:
    import networkx as nx

    graph = first_anomaly(stale_read_history()).proof.graph
    assert nx.find_cycle(graph, 4) == [(4, 2, 1), (2, 4, 0)]
    assert graph.edges[2, 4, 0]["edge"].kind == "rt"


def test_operations_of_the_window_and_the_key_are_listed() -> None:
    other = ok_op(12_050, 12_060, 8, "read", None, key="z")
    keyed = build_history(
        ok_op(1, 2, 0, "write", 4, key="a"),
        ok_op(3, 4, 0, "write", 7, key="a"),
        ok_op(5, 6, 7, "read", 7, key="a"),
        ok_op(7, 8, 3, "read", 4, key="a"),
        ok_op(9, 10, 7, "read", 7, key="a"),
        other,
    )
    anomaly = first_anomaly(keyed)
    assert anomaly.key == "a"
    assert anomaly.description.startswith(
        'read of key "a" by process 3 returned 4 at 8 ms, 4 ms after'
    )


def test_unwritten_value_is_explained() -> None:
    never = first_anomaly(build_history(ok_op(0, 1, 0, "read", 9)))
    assert (never.description, never.proof.ops) == (
        "read by process 0 returned 9 at 1 ms, which was never written",
        (0,),
    )
    failed = [(0, 1, "invoke", "write", 9), (1, 1, "fail", "write", 9, {"error": "busy"})]
    seen = first_anomaly(build_history(failed, ok_op(2, 3, 0, "read", 9)))
    assert seen.proof.ops == (0, 2)
    assert seen.description == (
        "read by process 0 returned 9 at 3 ms, which only the failed write by process 1 (busy) "
        "tried to write"
    )
    later = [(4, 1, "invoke", "write", 9), (5, 1, "fail", "write", 9)]
    assert first_anomaly(build_history(ok_op(2, 3, 0, "read", 9), later)).proof.ops == (0,)
    elsewhere = [
        (0, 1, "invoke", "write", 9, {"key": "y"}),
        (1, 1, "fail", "write", 9, {"key": "y"}),
    ]
    assert first_anomaly(
        build_history(elsewhere, ok_op(2, 3, 0, "read", 9, key="x"))
    ).description == ('read of key "x" by process 0 returned 9 at 3 ms, which was never written')
    saw = {"error": "precondition-failed", "observed": 2}
    refused = [(2, 3, "invoke", "cas", [1, 2]), (3, 3, "fail", "cas", [1, 2], saw)]
    assert first_anomaly(build_history(ok_op(0, 1, 0, "write", 1), refused)).description == (
        "cas 1 -> 2 by process 3 failed, having observed 2, at 3 ms, "
        "which no other operation tried to write"
    )
    early = first_anomaly(build_history(ok_op(0, 1, 0, "read", 9), ok_op(6, 7, 1, "write", 9)))
    assert (
        early.description == "read by process 0 returned 9 at 1 ms, 5 ms before write 9 was called"
    )
    assert edge_set(early) == {(0, "rt", 2), (2, "wr", 0)}


def test_empty_read_after_write_is_explained() -> None:
    anomaly = first_anomaly(build_history(ok_op(0, 1, 0, "write", 1), ok_op(2, 3, 1, "read", None)))
    assert anomaly.description == (
        "read by process 1 returned nothing at 3 ms, 2 ms after write 1 by process 0 had been "
        "acknowledged"
    )
    assert edge_set(anomaly) == {(0, "rt", 2), (2, "rw", 0)}


def test_non_monotonic_reads_are_explained() -> None:
    anomaly = first_anomaly(
        build_history(
            ok_op(0, 90, 8, "write", 1),
            ok_op(0, 90, 9, "write", 2),
            ok_op(1, 2, 1, "read", 1),
            ok_op(3, 4, 1, "read", 2),
            ok_op(5, 6, 1, "read", 1),
        )
    )
    assert anomaly.description == (
        "read by process 1 returned 1 at 6 ms, 2 ms after a read by process 1 had returned 2"
    )
    assert len(anomaly.proof.ops) == 5


def test_conflicting_compare_and_sets_are_explained() -> None:
    twice = first_anomaly(
        build_history(ok_op(0, 1, 0, "cas", [None, 5]), ok_op(2, 3, 1, "cas", [None, 6]))
    )
    assert "both took effect" in twice.description
    cycle = first_anomaly(
        build_history(ok_op(0, 3, 0, "cas", [1, 2]), ok_op(0, 3, 1, "cas", [2, 1]))
    )
    assert cycle.description.endswith("each expects a value that only another of them writes")


def indeterminate_op(start: float, process: int, f: str, value: Any) -> list[Any]:
    return [(start, process, "invoke", f, value), (start + 1, process, "info", f, value)]


def test_reader_of_indeterminate_cas_is_in_counterexample() -> None:
    """Without the read, the indeterminate CAS may not have happened, so there is no violation."""
    twice = first_anomaly(
        build_history(
            indeterminate_op(0, 0, "cas", [None, 5]),
            ok_op(2, 3, 1, "cas", [None, 6]),
            ok_op(4, 5, 2, "read", 5),
        )
    )
    assert twice.proof.ops == (0, 2, 4)
    assert twice.description.endswith(
        "was written only once; the outcome of indeterminate operations follows from read "
        "by process 2 returned 5 at 5 ms"
    )
    cycle = first_anomaly(
        build_history(
            indeterminate_op(0, 0, "cas", [1, 2]),
            indeterminate_op(0, 1, "cas", [2, 1]),
            ok_op(4, 5, 2, "read", 2),
        )
    )
    assert set(cycle.proof.ops) == {0, 1, 4}
    chain = first_anomaly(
        build_history(
            ok_op(0, 1, 0, "write", 1),
            ok_op(2, 3, 0, "cas", [1, 2]),
            ok_op(4, 5, 0, "cas", [2, 3]),
            ok_op(6, 7, 1, "read", 1),
        )
    )
    assert chain.description == (
        "read by process 1 returned 1 at 7 ms, 4 ms after cas 1 -> 2 by process 0 had been "
        "acknowledged"
    )


@pytest.mark.slow
def test_repeated_values_are_explained_by_possible_values() -> None:
    many = [ok_op(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(40)]
    reads = [ok_op(2 * i + 1.2, 2 * i + 1.5, 1, "read", i % 2) for i in range(40)]
    anomaly = first_anomaly(build_history(*many, *reads, ok_op(100, 101, 2, "read", 0)))
    assert anomaly.description == (
        "read by process 2 returned 0 at 101 ms, 22 ms after write 1 by process 0 had been "
        "acknowledged, when the value could only have been 1"
    )
    assert len(anomaly.proof.ops) <= 3


def test_long_read_lists_all_possible_values() -> None:
    """The list includes values overwritten during the read, and values that no client saw."""
    anomaly = first_anomaly(
        build_history(
            ok_op(0, 0.2, 0, "write", 9),
            ok_op(0.5, 1, 0, "write", 1),
            ok_op(2, 20, 1, "read", 9),
            ok_op(3, 4, 0, "write", 2),
            ok_op(5, 6, 0, "write", 1),
            indeterminate_op(7, 2, "write", 3),
            ok_op(21, 22, 0, "write", 9),
        )
    )
    assert anomaly.description.endswith("when the value could only have been 1, 2 or 3")


@pytest.mark.slow
def test_probes_confirm_what_real_time_says_about_states(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seeds: Seeds
) -> None:
    paths = {seed: tmp_path / f"{seed}.jsonl" for seed in seeds(20)}
    for seed, path in paths.items():
        case = CheckCase(1_000, 3, has_stale_read=True, unknown_percent=seed % 2)
        write_history(case, path, seed)
    messages = [check(path, "cas-register").message for path in paths.values()]
    assert any("could only have been" in message for message in messages)
    monkeypatch.setattr(possible_states, "_list_surviving_states", lambda table, *_: table.states)
    monkeypatch.setattr(possible_states, "_collect_late_states", lambda *_: set())
    assert messages == [check(path, "cas-register").message for path in paths.values()]


def test_read_late_in_long_history_lists_all_possible_values() -> None:
    """The value 3 is listed although its write is irrelevant to the violation."""
    writes = [ok_op(2 * i, 2 * i + 1, 0, "write", i % 2) for i in range(400)]
    late = ok_op(800, 803, 1, "read", 0), ok_op(801, 802, 2, "write", 3)
    assert first_anomaly(build_history(*writes, *late)).description.endswith(
        "only have been 1 or 3"
    )


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_listed_values_are_exactly_the_readable_ones(name: str, seeds: Seeds) -> None:
    model = MODELS[name]()
    checked = 0
    default_seeds = [*range(600), 451613924]  # In the last, two reads return at the same time.
    for seed in seeds(default_seeds):
        history = linearizability.SmallHistoryGenerator(
            random.Random(f"possible/{name}/{seed}"), model, name
        ).generate()
        result = check(history, model)
        match = result.anomalies and re.search(
            r"only have been (.*)$", result.anomalies[0].description
        )
        if not match:
            continue
        at = history.partner[result.anomalies[0].proof.culprit]
        if history.ops[at].f != "read":
            continue
        checked += 1
        named = set(re.split(", | or ", match[1]))
        candidates = (None, *range(5))
        legal = set()
        for value in candidates:
            response = replace(history.ops[at], value=value)
            modified = History([*history.ops[:at], response, *history.ops[at + 1 :]])
            if linearizability.is_linearizable(model, modified, response):
                legal.add(formatting.format_value(value))
        assert legal == named & {formatting.format_value(value) for value in candidates}, (
            history.ops
        )
    assert checked > seeds.case_count / 120


@pytest.mark.slow
def test_indeterminate_writes_stay_out_of_counterexample() -> None:
    indeterminate = [indeterminate_op(2 * i, 10 + i, "write", 5) for i in range(3_100)]
    writes = [ok_op(7_000 + 2 * i, 7_001 + 2 * i, 0, "write", i % 2) for i in range(50)]
    anomaly = first_anomaly(
        build_history(*indeterminate, *writes, ok_op(8_000, 8_001, 1, "read", 0))
    )
    assert (len(anomaly.proof.ops), anomaly.proof.omitted_op_count, anomaly.proof.verified) == (
        3,
        0,
        True,
    )


def test_other_models_are_explained_too() -> None:
    held = first_anomaly(
        build_history(ok_op(0, 1, 0, "acquire", None), ok_op(2, 3, 1, "acquire", None)), MutexModel
    )
    assert held.description == (
        "acquire by process 1 was acknowledged at 3 ms, 2 ms after acquire by process 0 had been "
        "acknowledged, when the lock could only have been held"
    )
    text = build_history(
        ok_op(0, 1, 0, "put", "a"), ok_op(2, 3, 0, "append", "b"), ok_op(4, 5, 1, "get", "a")
    )
    assert first_anomaly(text, KvAppendModel).description == (
        'get by process 1 returned "a" at 5 ms, 2 ms after append "b" by process 0 had been '
        'acknowledged, when the value could only have been "ab"'
    )


def appends_with_reads(texts: list[str]) -> list[list[Any]]:
    """Build operations that append each string and read the whole value after each append."""
    rows = []
    for i, text in enumerate(texts):
        rows.append(ok_op(4 * i, 4 * i + 1, 0, "append", text))
        rows.append(ok_op(4 * i + 2, 4 * i + 3, 1, "get", "".join(texts[: i + 1])))
    return rows


@pytest.mark.parametrize("count", [10, 30, 400])
def test_lost_append_counterexample_is_the_append_and_next_get(count: int) -> None:
    texts = [f"{i % 7} " for i in range(count)]
    content = "".join(texts)
    end = 4 * count
    lost = (ok_op(end, end + 1, 0, "append", "z"), ok_op(end + 2, end + 3, 1, "get", content))
    anomaly = first_anomaly(build_history(*appends_with_reads(texts), *lost), KvAppendModel)
    assert anomaly.proof.ops == (end, end + 2)
    assert anomaly.proof.verified
    assert (
        ', 2 ms after append "z" by process 0 had been acknowledged, when the value could only '
        f"have been {formatting.format_value(content + 'z')}"
    ) in anomaly.description


def test_long_strings_are_shortened_to_their_differing_ends() -> None:
    content = "x 1 2 y" * 30
    history = build_history(
        ok_op(0, 1, 0, "put", content),
        ok_op(2, 3, 0, "append", "x 3 4 y"),
        ok_op(4, 5, 1, "get", content),
    )
    sentence = first_anomaly(history, KvAppendModel).description
    assert re.search(r'returned "\.\.\.[^"]*x 1 2 y" at', sentence)
    assert re.search(r'only have been "\.\.\.[^"]*x 3 4 y"$', sentence)


class TwoAccountBankModel:
    """Two accounts, "a" and "b", with transfers between them."""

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


def test_custom_model_explanation_includes_the_result() -> None:
    moved = ok_op(0, 1, 0, "transfer", ["a", "b", 10])
    asked = [(2, 1, "invoke", "balance", "a"), (3, 1, "ok", "balance", 10)]
    assert first_anomaly(build_history(moved, asked), TwoAccountBankModel()).description == (
        'balance "a" by process 1 returned 10 at 3 ms, 2 ms after transfer ["a", "b", 10] by '
        'process 0 had been acknowledged, when the value could only have been [["a", 0], ["b", 20]]'
    )


def test_lost_append_counterexample_omits_irrelevant_appends() -> None:
    """Three indeterminate appends are pending throughout, and may or may not take effect."""
    late = [indeterminate_op(1 + i / 10, 9 - i, "append", text) for i, text in enumerate("abc")]
    texts = appends_with_reads(list("abcdefgh"))
    extra = (ok_op(40, 41, 0, "append", "z"), ok_op(39, 43, 2, "append", "d"))
    anomaly = first_anomaly(
        build_history(*texts, *late, *extra, ok_op(42, 43, 1, "get", "abcdefgh")), KvAppendModel
    )
    assert len(anomaly.proof.ops) == 2


def test_untimed_history_is_explained_without_times() -> None:
    rows = [("invoke", "write", 1), ("ok", "write", 1), ("invoke", "read", None), ("ok", "read", 2)]
    ops = [Op(i, i, 0, type_, f, value) for i, (type_, f, value) in enumerate(rows)]
    sentence = first_anomaly(History(ops, is_timed=False)).description
    assert sentence == "read by process 0 returned 2, which was never written"


@pytest.mark.parametrize("name", ["register", "cas-register"])
def test_unique_value_counterexamples_are_small_and_correct(name: str, seeds: Seeds) -> None:
    """The counterexample alone is not linearizable, and an order conflict forms a cycle."""
    import networkx as nx

    checked = 0
    for seed in seeds(150):
        rng = random.Random(f"stories/{name}/{seed}")
        history = linearizability.SmallHistoryGenerator(rng, CasRegisterModel(), name).generate()
        result = check(history, CasRegisterModel)
        if result.verdict != Verdict.INVALID or result.data["algorithms"] != {"unique values": 1}:
            continue
        checked += 1
        anomaly = result.anomalies[0]
        assert anomaly.proof.culprit in anomaly.proof.ops
        if name == "register":
            assert len(anomaly.proof.ops) <= 6
        kept = {history.ops[i].process for i in anomaly.proof.ops}
        assert kept
        whole = [
            op
            for i, op in enumerate(history.ops)
            if _is_in_counterexample(history, i, anomaly.proof.ops)
        ]
        assert not linearizability.is_linearizable(CasRegisterModel(), History(whole)), (
            history.ops,
            anomaly,
        )
        is_refused = anomaly.kind == "spurious cas failure"
        if (
            not is_refused
            and "before" not in anomaly.description
            and " after " in anomaly.description
        ):
            assert nx.find_cycle(anomaly.proof.graph), (history.ops, anomaly)
    assert checked > seeds.case_count / 15


def _is_in_counterexample(history: History, i: int, counterexample: tuple[int, ...]) -> bool:
    return i in counterexample or history.partner[i] in counterexample


@pytest.mark.parametrize(
    ("model", "put", "take", "participle"),
    [
        ("register", "write", "read", "written"),
        ("fifo-queue", "enqueue", "dequeue", "put in"),
        ("set", "add", "read", "added"),
        ("append-list", "append", "read", "appended"),
    ],
)
def test_lookalike_of_written_value_is_pointed_out(
    model: str, put: str, take: str, participle: str
) -> None:
    for written, seen in ((1, "1"), (1, 1.0), ("1", 1)):
        response = [written, seen] if model in ("set", "append-list") else seen
        taken = [(2, 1, "invoke", take, None), (3, 1, "ok", take, response)]
        sentence = first_anomaly(
            build_history(ok_op(0, 1, 0, put, written), taken), model
        ).description
        value = formatting.format_value(written)
        assert sentence.endswith(
            f"was never {participle} ({value} appears in the history, but is a different value)"
        )


def test_concurrent_restart_is_named() -> None:
    kill = fault_op(11_000, "kill", fault="kill", state="installed", targets=["n2"])
    restart = fault_op(12_211, "start", fault="kill", state="healed")
    assert first_anomaly(stale_read_history(kill, restart)).message.endswith(
        "; 100 ms after the restart of n2"
    )
    partition = fault_op(11_500, "start-partition", **PARTITION)
    assert first_anomaly(stale_read_history(kill, partition, restart)).message.endswith(
        "; 811 ms after the start of the partition of n1 from the other nodes, "
        "100 ms after the restart of n2"
    )


def role_event(time: float, node: str, name: str, epoch: int, group: int = 0) -> list[Any]:
    value = [name, epoch, *([group] if group else [])]
    return [(time, "watch", "info", "role", value, {"node": node})]


def test_concurrent_epoch_change_is_named() -> None:
    first = [
        *role_event(0, "n1", "head", 3),
        *role_event(0, "n3", "tail", 3),
        *role_event(0, "m1", "manager", 9),
    ]
    second = [*role_event(12_050, "n2", "head", 4), *role_event(12_051, "n3", "tail", 4)]
    assert first_anomaly(stale_read_history(first)).message.endswith("had been acknowledged")
    assert first_anomaly(stale_read_history(first, second)).message.endswith(
        "; 262 ms after n2 became head in epoch 4"
    )
    partition = fault_op(12_271, "start-partition", **PARTITION)
    assert first_anomaly(stale_read_history(first, second, partition)).message.endswith(
        "; 40 ms after the start of the partition of n1 from the other nodes, "
        "262 ms after n2 became head in epoch 4"
    )


def test_leaders_are_reported_per_group() -> None:
    lines = [
        *role_event(0, "n1", "leader", 1), *role_event(5, "n2", "follower", 2),
        *role_event(7, "n2", "leader", 2), *role_event(8, "n1", "leader", 1),
        *role_event(9, "n4", "head", 1, 2),
    ]  # fmt: skip
    history = build_history(lines, ok_op(10, 11, 0, "read", None))
    assert [(band.start // MS, band.end // MS, band.label) for band in find_tenures(history)] == [
        (0, 11, "group 0, epoch 1: leader n1"),
        (7, 11, "group 0, epoch 2: leader n2"),
        (9, 11, "chain 2, epoch 1: head n4"),
    ]


FAILED_ADD = [(0, 0, "invoke", "add", 1), (1, 0, "fail", "add", 1)]
CAS_MISMATCH = {"error": "precondition-failed", "observed": 2}
FAILED_CAS_WITH_MATCH = [
    (1, 1, "invoke", "cas", [2, 3]),
    (2, 1, "fail", "cas", [2, 3], CAS_MISMATCH),
]


def ok_with_result(
    start: float, end: float, process: int, f: str, value: Any, response: Any
) -> list[Any]:
    return [(start, process, "invoke", f, value), (end, process, "ok", f, response)]


@pytest.mark.parametrize(
    ("model", "parts", "expected"),
    [
        ("set", [FAILED_ADD, ok_with_result(2, 3, 0, "read", None, [1])],
         "with 1, which only the failed add by process 0 tried to add"),
        ("cas-register",
         [ok_op(0, 9, 0, "write", 2), FAILED_CAS_WITH_MATCH, ok_op(10, 11, 0, "write", 2)],
         "though that is the value it compared with"),
        ("multi-register", [ok_with_result(0, 1, 0, "txn", [["w", "x", 3], ["r", "x", None]],
                                     [["w", "x", 3], ["r", "x", 2]])],
         "though it had written 3 and then read 2"),
        ("counter", [ok_with_result(0, 1, 0, "increment", 3, 3),
                     ok_with_result(2, 9, 1, "increment", 1, 6),
                     ok_with_result(3, 10, 2, "increment", 2, 6)], "both returned 6"),
        ("counter", [ok_with_result(0, 1, 0, "increment", 1, 0)], "which is less than was added"),
        ("versioned-register", [ok_with_result(0, 1, 0, "write", "a", 2)],
         "with 2, though no operation can have created version 1 by then"),
        ("versioned-register", [ok_with_result(0, 1, 0, "write", "a", 1),
                                ok_with_result(2, 3, 1, "read", None, ["b", 1])],
         "version 1 has two values"),
        ("priority-queue", [ok_op(0, 1, 0, "insert", [1, "b"]),
                            ok_with_result(2, 3, 1, "extract-min", None, "b")],
         'was never put in ([1, "b"] appears in the history, but is a different value)'),
    ],
)  # fmt: skip
def test_explanation_names_the_cause(model: str, parts: list[Any], expected: str) -> None:
    assert first_anomaly(build_history(*parts), model).description.endswith(expected)


def test_counterexample_reports_its_start_states() -> None:
    """The violation depends on too many earlier responses to list them all."""
    early = [(f, "a") for _ in range(30) for f in ("enqueue", "dequeue")]
    first = [*early, ("enqueue", "a"), ("enqueue", "b"), ("dequeue", "a")]
    takes = [*first, ("enqueue", "a"), ("dequeue", "a")]
    rows = [
        ok_with_result(2 * i, 2 * i + 1, 0, f, value if f == "enqueue" else None, value)
        for i, (f, value) in enumerate(takes)
    ]
    assert first_anomaly(build_history(*rows), "fifo-queue").proof.start_states == ('["b"]',)
