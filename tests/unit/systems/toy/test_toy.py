"""Tests that the toy system is correct without faults, and that its split brain is detected."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from tests.support.random_faults import (
    RandomNemesis,
    StressInterpreter,
    StressRun,
    register_op_factory,
)
from tests.support.seeds import Seeds
from weaklink import CasRegisterModel, check
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.rng import random_stream
from weaklink.harness.build.components import build_system
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import FAIL, INVOKE, OK, invoke
from weaklink.harness.interfaces.driver import DriverConfig, SystemSpec
from weaklink.harness.interfaces.state_machine import Persist, Send
from weaklink.nemesis.actions import Action, ClusterView, DropLinks
from weaklink.systems.toy import (
    ToyHeartbeat,
    ToyNode,
    ToyReply,
    ToyRequest,
    ToyStateAck,
    ToyStateTransfer,
    ToyWrite,
    ToyWriteAck,
)


class IsolateN1Nemesis(RandomNemesis):
    """A nemesis that isolates n1 once (kind "part"), or injects no faults (kind "nothing")."""

    def _nothing(self, view: ClusterView, rng: Random) -> Sequence[Action]:
        return ()

    def _part(self, view: ClusterView, rng: Random) -> Sequence[Action]:
        if self.tags:
            return ()
        others = [n for n in view.nodes if n != "n1"]
        return [
            DropLinks(
                self._new_tag(), tuple((a, b) for n in others for a, b in (("n1", n), (n, "n1")))
            )
        ]


def simulate(nodes: int, seed: int, kind: str, **options: Any) -> StressRun:
    spec = SystemSpec("toy", nodes, options)
    system = build_system(spec)
    final_reads = [invoke("read", key=k, node=n) for k in range(3) for n in system.nodes]
    generator = StressInterpreter(
        system, register_op_factory(3), random_stream(seed, "storm"), clients=6,
        fault_duration=3 * SECOND, recovery=2 * SECOND, think_time=60 * MS, final_ops=final_reads,
    )  # fmt: skip
    setup = DriverConfig(spec, system, IsolateN1Nemesis((kind,)), seed, 6)
    return StressRun(generator, SimDriver().drive(setup, generator, lambda status: None))


@pytest.mark.slow
def test_register_is_linearizable_without_faults(seeds: Seeds) -> None:
    for seed in seeds(3):
        run = simulate(1 + seed % 3, seed, "nothing")
        assert check(run.history, CasRegisterModel()).verdict == "valid"
        assert {op.type for op in run.client_ops if op.f != "cas"} == {INVOKE, OK}
        assert {op.error for op in run.client_ops if op.type == FAIL} == {"precondition-failed"}
        assert len({dump.digest for dump in run.dumps}) == 1


@pytest.mark.slow
def test_partition_causes_detectable_split_brain(seeds: Seeds) -> None:
    for seed in seeds(4):
        run = simulate(2 + seed % 2, seed, "part")
        assert check(run.history, CasRegisterModel()).verdict == "invalid"
        # The replicas converged after healing.
        assert len({dump.digest for dump in run.dumps}) == 1


def test_backup_ignores_writes_from_former_primary() -> None:
    backup = ToyNode("n3", ("n1", "n2", "n3"))
    backup.start((), 0)
    backup.receive("n1", ToyHeartbeat(), 1)
    late = ToyWrite(1, "k", 5, "c1", 1)
    assert not any(isinstance(e, Persist) for e in backup.receive("n2", late, 2))
    assert any(isinstance(e, Persist) for e in backup.receive("n1", late, 3))


def test_write_is_acknowledged_only_after_all_backups_have_it() -> None:
    primary = ToyNode("n1", ("n1", "n2", "n3"))
    primary.start((), 0)

    def deliver(source: str, message: Any, now: int = 1) -> list[Any]:
        return [e.message for e in primary.receive(source, message, now) if isinstance(e, Send)]

    write = ToyWrite(1, "k", 5, "c1", 1)
    assert deliver("c1", ToyRequest("c1", 1, "write", "k", 5)) == []
    assert deliver("n2", ToyHeartbeat()) == [ToyStateTransfer(1, (write,))]
    assert deliver("n2", ToyStateAck(1)) == []
    assert deliver("n3", ToyStateAck(0)) == [write]
    assert deliver("n3", ToyWriteAck(1)) == [ToyReply(1, "", 5, 1)]


def test_refuse_all_bug_fails_every_operation() -> None:
    run = simulate(2, 1, "nothing", bug="refuse-all")
    completions = [op for op in run.client_ops if op.type != INVOKE]
    assert completions
    assert {(op.type, op.error) for op in completions} == {(FAIL, "refused")}


@pytest.mark.parametrize(
    ("nodes", "options", "key"), [(0, {}, "nodes"), (2, {"bug": "refuse-al"}, "bug")]
)
def test_invalid_options_are_rejected(nodes: int, options: dict[str, Any], key: str) -> None:
    with pytest.raises(UserError, match=f"^{key}: "):
        build_system(SystemSpec("toy", nodes, options))


def test_write_survives_a_restart() -> None:
    first = ToyNode("n1", ("n1",))
    first.start((), 0)
    effects = first.receive("c1", ToyRequest("c1", 1, "write", "k", 5), 1)
    record = next(e.record for e in effects if hasattr(e, "record"))
    second = ToyNode("n1", ("n1",))
    second.start((record,), 2)
    (reply,) = second.receive("c2", ToyRequest("c2", 1, "read", "k"), 3)
    assert record == ToyWrite(1, "k", 5, "c1", 1)
    assert reply.message == ToyReply(1, "", 5, 1)


def test_duplicate_request_is_applied_once() -> None:
    node = ToyNode("n1", ("n1",))
    node.start((), 0)
    for now in (1, 2):
        effects = list(node.receive("c1", ToyRequest("c1", 1, "write", "k", 5), now))
    assert [e.message for e in effects] == [ToyReply(1, "", 5, 1)]
    assert len(node.log) == 1
