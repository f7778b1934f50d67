"""The toy: right while nothing is wrong, and its split brain is seen."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any

import pytest

from tests.support.random_faults import Run, Storm, Weather, register_op
from tests.support.seeds import Seeds
from weaklink import CasRegister, check
from weaklink.harness.base.durations import MS, SECOND
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.rng import stream
from weaklink.harness.contracts.driver import Setup, SystemSpec
from weaklink.harness.contracts.nemesis import Action, Cut, View
from weaklink.harness.contracts.state_machine import Persist, Send
from weaklink.harness.drivers.sim.driver import SimDriver
from weaklink.harness.history.op import FAIL, INVOKE, OK, invoke
from weaklink.harness.runner.components import build_system
from weaklink.systems.toy import Adopted, Beat, Node, Reply, Request, State, Write, Written


class Apart(Weather):
    """Cuts n1 from all others, once; or does nothing."""

    def _nothing(self, view: View, rng: Random) -> Sequence[Action]:
        return ()

    def _part(self, view: View, rng: Random) -> Sequence[Action]:
        if self.tags:
            return ()
        others = [n for n in view.nodes if n != "n1"]
        return [Cut(self._tag(), tuple((a, b) for n in others for a, b in (("n1", n), (n, "n1"))))]


def play(nodes: int, seed: int, kind: str, **options: Any) -> Run:
    spec = SystemSpec("toy", nodes, options)
    system = build_system(spec)
    finals = [invoke("read", key=k, node=n) for k in range(3) for n in system.nodes]
    storm = Storm(
        system, register_op(3), stream(seed, "storm"), clients=6, lasts=3 * SECOND,
        recovery=2 * SECOND, pause=60 * MS, finals=finals,
    )  # fmt: skip
    setup = Setup(spec, system, Apart((kind,)), seed, 6)
    return Run(storm, SimDriver().drive(setup, storm, lambda status: None))


def test_register_is_linearizable_without_faults(seeds: Seeds) -> None:
    for seed in seeds(3):
        run = play(1 + seed % 3, seed, "nothing")
        assert check(run.history, CasRegister()).verdict == "valid"
        assert {op.type for op in run.client_ops if op.f != "cas"} == {INVOKE, OK}
        assert {op.error for op in run.client_ops if op.type == FAIL} == {"precondition-failed"}
        assert len({dump.digest for dump in run.dumps}) == 1


def test_partition_splits_the_brain_and_is_seen(seeds: Seeds) -> None:
    for seed in seeds(4):
        run = play(2 + seed % 2, seed, "part")
        assert check(run.history, CasRegister()).verdict == "invalid"
        assert len({dump.digest for dump in run.dumps}) == 1  # they are alike again


def test_backup_takes_no_writes_of_a_primary_of_before() -> None:
    backup = Node("n3", ("n1", "n2", "n3"))
    backup.start((), 0)
    backup.receive("n1", Beat(), 1)
    late = Write(1, "k", 5, "c1", 1)
    assert not any(isinstance(e, Persist) for e in backup.receive("n2", late, 2))
    assert any(isinstance(e, Persist) for e in backup.receive("n1", late, 3))


def test_write_is_answered_once_all_have_it_also_if_they_have_just_been_started() -> None:
    primary = Node("n1", ("n1", "n2", "n3"))
    primary.start((), 0)

    def told(source: str, message: Any, now: int = 1) -> list[Any]:
        return [e.message for e in primary.receive(source, message, now) if isinstance(e, Send)]

    write = Write(1, "k", 5, "c1", 1)
    assert told("c1", Request("c1", 1, "write", "k", 5)) == []
    assert told("n2", Beat()) == [State(1, (write,))]
    assert told("n2", Adopted(1)) == []
    assert told("n3", Adopted(0)) == [write]
    assert told("n3", Written(1)) == [Reply(1, "", 5, 1)]


def test_refusing_variant_does_nothing_at_all() -> None:
    run = play(2, 1, "nothing", bug="refuse-all")
    ended = [op for op in run.client_ops if op.type != INVOKE]
    assert ended
    assert {(op.type, op.error) for op in ended} == {(FAIL, "refused")}


@pytest.mark.parametrize(
    ("nodes", "options", "key"), [(0, {}, "nodes"), (2, {"bug": "refuse-al"}, "bug")]
)
def test_bad_options_are_refused(nodes: int, options: dict[str, Any], key: str) -> None:
    with pytest.raises(UserError, match=f"^{key}: "):
        build_system(SystemSpec("toy", nodes, options))


def test_write_survives_a_restart() -> None:
    first = Node("n1", ("n1",))
    first.start((), 0)
    effects = first.receive("c1", Request("c1", 1, "write", "k", 5), 1)
    record = next(e.record for e in effects if hasattr(e, "record"))
    second = Node("n1", ("n1",))
    second.start((record,), 2)
    (answer,) = second.receive("c2", Request("c2", 1, "read", "k"), 3)
    assert record == Write(1, "k", 5, "c1", 1)
    assert answer.message == Reply(1, "", 5, 1)


def test_same_request_is_done_once() -> None:
    node = Node("n1", ("n1",))
    node.start((), 0)
    for now in (1, 2):
        effects = list(node.receive("c1", Request("c1", 1, "write", "k", 5), now))
    assert [e.message for e in effects] == [Reply(1, "", 5, 1)]
    assert len(node.log) == 1
