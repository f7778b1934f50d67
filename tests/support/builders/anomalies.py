"""Constructed histories and anomalies for tests of the plots."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import Any

from msgspec.structs import replace

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Proof, ProofEdge, make_vertices
from weaklink.harness.base.durations import MS, SECOND, US
from weaklink.harness.history.history import History
from weaklink.harness.history.op import FAIL, INFO, INVOKE, NEMESIS, OK, Op


class AnomalyBuilder:
    """A builder that accepts operations in any order, and sorts them in `build_history`."""

    def __init__(self) -> None:
        self.events: list[tuple[int, int, Op]] = []
        self.count = 0

    def _add_event(self, time: int, op: Op) -> None:
        self.events.append((time, len(self.events), op))

    def add_op(
        self,
        process: int,
        f: str,
        value: Any,
        start: int,
        end: int | None,
        type_: str = OK,
        result: Any = ...,
        **fields: Any,
    ) -> int:
        """Add an operation from `start` to `end` (ns), and return its ID.

        If `end` is None, the operation never completes. `result` defaults to `value`.
        """
        key = {"key": fields.pop("key")} if "key" in fields else {}
        node = {"node": fields["node"]} if "node" in fields else {}
        self._add_event(start, Op(-1, start, process, INVOKE, f, value, **key, **node))
        op_id = len(self.events) - 1
        if end is not None:
            completion_value = value if result is ... else result
            self._add_event(end, Op(-1, end, process, type_, f, completion_value, **key, **fields))
        return op_id

    def add_fault(self, f: str, time: int, value: Any = None, *, duration: int = MS) -> None:
        """Add a nemesis invocation, and a completion that has `value` as its report."""
        self._add_event(time, Op(-1, time, NEMESIS, INFO, f, None))
        self._add_event(time + duration, Op(-1, time + duration, NEMESIS, INFO, f, value))

    def build_history(self) -> History:
        """Build the history. Call this before `history_index` or `build_anomaly`."""
        ordered = sorted(self.events, key=lambda event: (event[0], event[1]))
        self.index_by_id = {op_id: i for i, (_, op_id, _) in enumerate(ordered)}
        ops = [
            Op(
                i, o.time, o.process, o.type, o.f, o.value, o.error, o.key, o.node, o.session,
                o.seq, o.position, o.observed,
            )
            for i, (_, _, o) in enumerate(ordered)
        ]  # fmt: skip
        return History(ops)

    def history_index(self, op_id: int) -> int:
        """Return the history index of the invocation with this `add_op` ID."""
        return self.index_by_id[op_id]

    def build_anomaly(
        self,
        history: History,
        counterexample: Sequence[int],
        violating_op: int,
        edges: Sequence[ProofEdge],
        message: str,
        key: Any = None,
    ) -> Anomaly:
        """Build an anomaly from `add_op` IDs."""
        indices = tuple(self.history_index(c) for c in counterexample)
        times = [history.ops[i].time for i in indices]
        vertices = make_vertices(indices, self.history_index(violating_op))
        proof = Proof(vertices, tuple(_renumber_edge(edge, self.history_index) for edge in edges))
        return Anomaly(message, proof, (min(times) - 20 * MS, history.end_time), key)


def with_proof(anomaly: Anomaly, **fields: Any) -> Anomaly:
    """Return a copy of an anomaly with other values for some fields of its proof."""
    return replace(anomaly, proof=replace(anomaly.proof, **fields))


def _renumber_edge(edge: ProofEdge, renumber: Callable[[int], int]) -> ProofEdge:
    source, target, *evidence = (renumber(cited.op) for cited in edge.citations)
    return ProofEdge.between(source, target, edge.kind, edge.reason, evidence)


def stale_read_example(*, key: Any = 5, extra_reads: int = 8) -> tuple[History, Anomaly]:
    """Build a read from a partitioned follower of a value overwritten 312 ms earlier."""
    builder = AnomalyBuilder()
    ms = MS
    builder.add_fault(
        "start-partition",
        12_000 * ms,
        {
            "fault": "partition",
            "state": "installed",
            "targets": ["n1"],
            "description": "[n1] | [n2 n3]",
        },
    )
    old = builder.add_op(1, "write", 4, 11_900 * ms, 11_912 * ms, key=key, node="n2")
    new = builder.add_op(2, "write", 7, 12_010 * ms, 12_040 * ms, key=key, node="n3")
    read = builder.add_op(3, "read", None, 12_352 * ms, 12_353 * ms, result=4, key=key, node="n1")
    for i in range(extra_reads):
        start = (12_060 + 30 * i) * ms
        builder.add_op(
            10 + i % 3, "read", None, start, start + 9 * ms, result=7, key=key, node="n2"
        )
    builder.add_op(
        4, "write", 9, 12_100 * ms, 12_400 * ms, INFO, error="timeout", key=key, node="n1"
    )
    builder.add_op(
        5, "cas", [7, 8], 12_120 * ms, 12_180 * ms, FAIL, error="busy", key=key, node="n3"
    )
    builder.add_fault(
        "stop-partition",
        12_900 * ms,
        {"fault": "partition", "state": "healed", "evidence": {"dropped": 214}},
    )
    history = builder.build_history()
    anomaly = builder.build_anomaly(
        history,
        [old, new, read],
        read,
        [
            ProofEdge.between(new, read, "rt", "B finished 312 ms before C began."),
            ProofEdge.between(
                read, new, "rw", "C returned the value of A, which B replaced.", (old,)
            ),
        ],
        "read by process 3 from n1 returned 4 at 12.353 s, 312 ms after write 7 had been "
        "acknowledged",
        key,
    )
    return history, replace(anomaly, fault_context="; 352 ms after partition [n1] | [n2 n3]")


def six_op_cycle_example() -> tuple[History, Anomaly]:
    """Build two writes, each of which is read both before and after the other."""
    builder = AnomalyBuilder()
    ms = MS
    w1 = builder.add_op(0, "write", 101, 500 * ms, 640 * ms, node="n1")
    w2 = builder.add_op(1, "write", 102, 510 * ms, 660 * ms, node="n2")
    r1 = builder.add_op(2, "read", None, 520 * ms, 540 * ms, result=101, node="n3")
    r2 = builder.add_op(2, "read", None, 545 * ms, 560 * ms, result=102, node="n3")
    r3 = builder.add_op(3, "read", None, 570 * ms, 580 * ms, result=101, node="n1")
    r4 = builder.add_op(4, "read", None, 600 * ms, 612 * ms, result=102, node="n2")
    builder.add_fault("kill", 400 * ms, {"fault": "kill", "state": "installed", "targets": ["n2"]})
    builder.add_fault("start", 590 * ms, {"fault": "kill", "state": "healed", "targets": ["n2"]})
    history = builder.build_history()
    edges = [
        ProofEdge.between(w2, r2, "wr", "D returned the value of B."),
        ProofEdge.between(r2, w1, "rw", "E returned 101 after D had finished.", (r3,)),
        ProofEdge.between(w1, r1, "wr", "C returned the value of A."),
        ProofEdge.between(r1, w2, "rw", "F returned 102 after C had finished.", (r4,)),
    ]
    op_ids = [w1, w2, r1, r2, r3, r4]
    message = "reads return 101, 102, 101, 102 one after the other, but each was written only once"
    return history, builder.build_anomaly(history, op_ids, r3, edges, message)


def microsecond_ops_example() -> tuple[History, Anomaly]:
    """Build microsecond operations that are seconds apart, under four overlapping faults."""
    builder = AnomalyBuilder()
    s = 1000 * MS
    old = builder.add_op(0, "write", "a$b$c", 1 * s, 1 * s + 40 * US, node="n1", key="k/…ü 1")
    new = builder.add_op(
        1, "write", "new-value-with-a-long-name-0123456789", 4 * s, 4 * s + 55 * US
    )
    read = builder.add_op(2, "read", None, 9 * s, 9 * s + 3 * US, result="a$b$c", node="n3")
    for i in range(30):
        builder.add_op(
            2, "read", None, 5 * s + i * 7 * US, 5 * s + i * 7 * US + 5 * US, result=None
        )
    builder.add_op(
        7, "cas", ["a", "b"], 3 * s, 3 * s + 8 * US, FAIL, error="precondition-failed", observed=1
    )
    shapes = {
        "partition": ("start-partition", 2, 8, "[n1] | [n2 n3]"),
        "pause": ("pause", 3, 6, "n2"),
        "packet": ("start-packet", 3, 9, "n3: delay 50 ms ± 10 ms, loss 5 %"),
        "kill": ("kill", 5, 7, "n1"),
    }
    ends = {"partition": "stop-partition", "pause": "resume", "packet": "stop-packet"}
    for name, (f, start, end, shape) in shapes.items():
        builder.add_fault(f, start * s, {"fault": name, "state": "installed", "description": shape})
        if name in ends:
            builder.add_fault(ends[name], end * s, {"fault": name, "state": "healed"})
    history = builder.build_history()
    edges = [
        ProofEdge.between(new, read, "rt"),
        ProofEdge.between(read, new, "rw", evidence=(old,)),
    ]
    message = "read by process 2 returned a$b$c 5 s after it was replaced; " * 4
    return history, builder.build_anomaly(
        history, [old, new, read], read, edges, message, key="k/…ü 1"
    )


def conflicting_cas_example() -> tuple[History, Anomaly]:
    """Build two compare-and-set operations that both replaced the same value."""
    builder = AnomalyBuilder()
    w = builder.add_op(0, "write", 1, 10 * MS, 14 * MS, node="n1")
    c1 = builder.add_op(1, "cas", (1, 2), 16 * MS, 22 * MS, node="n1")
    c2 = builder.add_op(2, "cas", (1, 3), 18 * MS, 26 * MS, node="n2")
    r = builder.add_op(3, "read", None, 30 * MS, 31 * MS, result=3, node="n2")
    pending = builder.add_op(4, "write", 5, 12 * MS, None)
    history = builder.build_history()
    edges = [
        ProofEdge.between(c1, c2, "rw", "Both replaced the value of A.", (w,)),
        ProofEdge.between(c2, c1, "rw", "Both replaced the value of A.", (w, r, pending)),
    ]
    message = "two compare-and-sets both replaced 1, which was written once"
    return history, builder.build_anomaly(
        history, [w, c1, c2, r, pending], c2, edges, message, key="x"
    )


def many_processes_example(processes: int = 40) -> tuple[History, Anomaly]:
    """Build an anomaly with many processes and no dependency edges."""
    builder = AnomalyBuilder()
    op_ids = []
    for i in range(processes):
        for j in range(5):
            start = (10 * j + (i * 7) % 10) * MS
            f, value = ("write", i * 10 + j) if i % 2 else ("read", None)
            result = value if f == "write" else i
            op_ids.append(builder.add_op(i, f, value, start, start + 8 * MS, result=result))
    history = builder.build_history()
    return history, builder.build_anomaly(
        history, op_ids[100:102], op_ids[101], [], "acquire by process 20: held twice"
    )


def concatenate_examples(
    examples: Iterable[tuple[History, Anomaly]],
) -> tuple[History, tuple[Anomaly, ...]]:
    """Concatenate examples into one history, giving each distinct process IDs."""
    ops: list[Op] = []
    anomalies: list[Anomaly] = []
    for history, anomaly in examples:
        offset = len(ops)
        start = ops[-1].time + SECOND if ops else 0
        for op in history.ops:
            process = (
                op.process + 100 * len(anomalies) if isinstance(op.process, int) else op.process
            )
            ops.append(replace(op, index=offset + op.index, time=start + op.time, process=process))
        edges = [_renumber_edge(edge, offset.__add__) for edge in anomaly.proof.cycle]
        vertices = [
            replace(vertex, index=offset + vertex.index) for vertex in anomaly.proof.vertices
        ]
        shifted = replace(
            with_proof(anomaly, vertices=tuple(vertices), edges=tuple(edges)),
            window=(start + anomaly.window[0], start + anomaly.window[1]),
        )
        anomalies.append(shifted)
    return History(ops), tuple(anomalies)
