"""Verify the micro-operations that a transaction anomaly cites, from the raw history alone.

The definitions are Adya's. Nothing here uses the checker's tables. `transaction_proofs` verifies
the inference rules; this module verifies that what a report points at shows what it claims.
"""

from __future__ import annotations

import re
from typing import Any, NamedTuple

import networkx as nx

from weaklink.checker.proof.anomaly import Anomaly
from weaklink.checker.proof.proof import Citation, ProofEdge
from weaklink.harness.history.history import History


class CitedMicroOp(NamedTuple):
    f: str
    key: Any
    value: Any
    marked: list[Any]  # The cited elements of a list, or a register's value.


class CitationVerifier:
    def __init__(self, history: History, anomaly: Anomaly) -> None:
        self.calls = {call.invoke.index: call for call in history.calls}
        self.anomaly = anomaly

    def verify(self) -> None:
        anomaly = self.anomaly
        names = anomaly.proof.names
        assert set(names) == set(anomaly.proof.ops)
        assert len(set(names.values())) == len(names)
        for name, process in re.findall(r"(T\d+) is process (\d+)", anomaly.description):
            (op,) = (op for op in names if names[op] == name)
            assert self.calls[op].invoke.process == int(process)
        for statement in anomaly.proof.edges:
            cited_names = {names[citation.op] for citation in statement.citations}
            text, _, refuted_cycle = statement.reason.partition(" leads to a cycle of ")
            assert set(re.findall(r"T\d+", text)) == cited_names
            if refuted_cycle:
                premises = [anomaly.proof.edges[index] for index in statement.premises]
                members = {names[step.source.op] for step in premises}
                assert set(re.findall(r"T\d+", refuted_cycle)) == members
            parts = [citation for citation in statement.citations if citation.position is not None]
            assert len({self.look_up(citation).key for citation in parts}) <= 1
        if len(anomaly.proof.edges) == 1:
            self.verify_anomalous_read(anomaly.proof.edges[0])
            return
        cycle = [statement for statement in anomaly.proof.edges if not statement.is_premise]
        for statement, following in zip(cycle, [*cycle[1:], cycle[0]], strict=True):
            assert statement.kind
            assert statement.target.op == following.source.op
            if (
                anomaly.finding.details["level"] == "monotonic atomic view"
                and following.kind == "rw"
            ):
                assert statement.target.position < following.source.position
        reasons = {index: statement.premises for index, statement in enumerate(anomaly.proof.edges)}
        assert nx.is_directed_acyclic_graph(nx.DiGraph(reasons))
        for statement in anomaly.proof.edges:
            if not statement.is_supposed:
                getattr(self, f"verify_{statement.kind}")(statement)

    def look_up(self, citation: Citation) -> CitedMicroOp:
        call = self.calls[citation.op]
        f, key, value = call.last_op.value[citation.position]
        assert f != "r" or call.is_ok
        if isinstance(value, list):
            return CitedMicroOp(f, key, value, [value[i] for i in citation.elements])
        return CitedMicroOp(f, key, value, [value])

    def look_up_all(self, statement: ProofEdge) -> list[CitedMicroOp]:
        return [self.look_up(citation) for citation in statement.citations]

    def assert_premises_lead(self, statement: ProofEdge, start: int, end: int) -> None:
        premises = [self.anomaly.proof.edges[index] for index in statement.premises]
        graph = nx.DiGraph([(premise.source.op, premise.target.op) for premise in premises])
        assert nx.has_path(graph, start, end)

    def refutes_opposite_order(self, statement: ProofEdge) -> bool:
        """Return whether the premises form a cycle that follows from supposing the opposite."""
        proof = self.anomaly.proof.edges
        premises = [proof[index] for index in statement.premises]
        graph = nx.DiGraph([(premise.source.op, premise.target.op) for premise in premises])
        for premise in premises:
            is_opposite = (premise.source, premise.target) == (statement.target, statement.source)
            if is_opposite and premise.is_supposed:
                return not nx.is_directed_acyclic_graph(graph)
            premises += [proof[index] for index in premise.premises]
        return False

    def verify_rt(self, statement: ProofEdge) -> None:
        assert statement.source.position is statement.target.position is None
        earlier = self.calls[statement.source.op]
        assert earlier.is_ok
        assert earlier.end_time < self.calls[statement.target.op].invoke.time

    def verify_process(self, statement: ProofEdge) -> None:
        assert statement.source.position is statement.target.position is None
        earlier = self.calls[statement.source.op].invoke
        later = self.calls[statement.target.op].invoke
        assert earlier.process == later.process
        assert earlier.index < later.index

    def verify_wr(self, statement: ProofEdge) -> None:
        write, read, *_ = self.look_up_all(statement)
        assert write.f != "r" == read.f
        assert read.marked[0] == write.value

    def verify_rw(self, statement: ProofEdge) -> None:
        read, write, *evidence = self.look_up_all(statement)
        assert write.f != "r" == read.f
        if write.f == "append":
            assert write.value not in (read.value or [])
        elif evidence:  # The write of the version that was read, which must be the earlier one.
            assert (evidence[0].f, evidence[0].value) == ("w", read.value)
            self.assert_premises_lead(statement, statement.evidence[0].op, statement.target.op)
        else:
            assert read.value is None

    def verify_ww(self, statement: ProofEdge) -> None:
        earlier, later, *evidence = self.look_up_all(statement)
        assert earlier.f == later.f != "r"
        if not evidence and self.refutes_opposite_order(statement):
            return
        if not evidence:  # The first writer began before the second committed.
            self.assert_premises_lead(statement, statement.source.op, statement.target.op)
            return
        read = evidence[0]
        reader = statement.evidence[0]
        assert read.f == "r"
        if statement.premises:  # The reader follows the first writer, and saw the second.
            assert read.marked == [later.value]
            self.assert_premises_lead(statement, statement.source.op, reader.op)
        elif later.f == "append":
            assert read.marked in ([earlier.value], [earlier.value, later.value])
            if len(reader.elements) > 1:
                assert reader.elements[0] < reader.elements[-1]
            elif later.value in read.value[: reader.elements[0]]:
                # The order then follows only from the reader's own program order.
                assert reader.op == statement.target.op
                assert reader.position < statement.target.position
                assert "with no" not in statement.reason
        else:
            assert read.value == earlier.value
            assert reader.op == statement.target.op
            assert reader.position < statement.target.position

    def verify_anomalous_read(self, statement: ProofEdge) -> None:
        kind = self.anomaly.kind
        assert statement.target.op == self.anomaly.proof.culprit
        if kind in ("G1a", "G1b", "partial-append", "future-read"):
            self.verify_wr(statement)
        if kind in ("internal", "unrepeatable", "future-read"):
            assert statement.source.op == statement.target.op
        self._verify_read_evidence(kind, statement)

    def _verify_read_evidence(self, kind: str, statement: ProofEdge) -> None:
        """Assert that the cited micro-operations show an anomaly of this kind."""
        other, read, *evidence = self.look_up_all(statement)
        source = statement.source
        target = statement.target
        assert read.f == "r"
        match kind:
            case "G1a":
                assert self.calls[source.op].is_failed
            case "G1b":
                assert statement.evidence[0].op == source.op != target.op
                assert statement.evidence[0].position > source.position
                assert evidence[0].f == other.f
                assert other.f == "w" or evidence[0].value not in read.value[target.elements[0] :]
            case "partial-append":
                assert statement.evidence[0].op == source.op
                assert statement.evidence[0].position < source.position
                assert evidence[0].value not in read.value[: target.elements[0]]
            case "future-read":
                assert source.position > target.position
            case "internal" if source.position > target.position:
                assert other.f == "append"
                assert other.value in read.marked
            case "internal":
                assert other.f != "r"
                assert source.position < target.position
                own = [write.value for write in (*evidence, other)]
                assert own != (read.value[-len(own) :] if other.f == "append" else [read.value])
            case "unrepeatable":
                assert other.f == "r"
                assert other.marked != read.marked
            case "incompatible-order":
                assert len(other.marked) == len(read.marked) == 1
                assert other.marked != read.marked
            case "duplicate-elements":
                assert len(set(target.elements)) == 2
                assert read.marked[0] == read.marked[1]
                assert source == target or other.value == read.marked[0]
            case _:
                assert kind == "phantom"
                for call in self.calls.values():
                    written = [(key, value) for f, key, value in call.invoke.value if f != "r"]
                    assert (read.key, read.marked[0]) not in written
