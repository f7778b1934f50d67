"""Verify the arrows of Jepsen's single-anomaly workloads, from the drawn operations alone."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise

from weaklink.checker.proof.proof import ProofEdge
from weaklink.harness.history.history import Call


def verify_arrows(workload: str, edges: Sequence[ProofEdge], calls: Mapping[int, Call]) -> None:
    """Assert that the arrows are a cycle, that each is justified, and that all calls are needed."""
    assert all(edge.target.op == after.source.op for edge, after in pairwise([*edges, edges[0]]))
    assert {cited.op for edge in edges for cited in edge.citations} == set(calls)
    for edge in edges:
        source = calls[edge.source.op]
        target = calls[edge.target.op]
        evidence = [calls[cited.op] for cited in edge.evidence]
        if edge.kind == "wr":
            assert True in _list_sightings(workload, target, source, evidence)
        elif edge.kind == "rw":
            assert False in _list_sightings(workload, source, target, evidence)
        else:
            assert source.is_ok and source.end_time < target.invoke.time
            assert edge.kind == "rt" or source.invoke.process == target.invoke.process


def _list_sightings(workload: str, read: Call, write: Call, evidence: Sequence[Call]) -> list[bool]:
    """Return, for each effect of `write` that `read` looked for, whether it found it."""
    assert read.is_ok
    written = write.invoke.value
    if workload == "adya":  # An insert succeeds only if it finds no row of its key.
        return [False] if write.is_ok and read.invoke.value[0] == written[0] else []
    assert read.invoke.f == "read" != write.invoke.f
    if workload == "long-fork":
        return [value is not None for _, key, value in read.result if key == written[0][1]]
    if workload == "causal-reverse":
        return [written in read.result]
    if workload == "sequential":
        parts = read.result[1]
        return [written[1] in parts] if write.invoke.f == "insert" else list(map(bool, parts))
    older_values = [call.invoke.value for call in evidence if call.end_time < write.invoke.time]
    return [False] if read.result in (older_values or [0, None]) else []
