"""Foreign databases: the example of docs/how-to/adapter.md, and what is said of what is amiss."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.leaked_processes import processes
from tests.support.live.slow_machine import observed
from tests.support.options import plan_errors
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, PlanError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.base.notes import NoteCode
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.external_system import (
    Answered,
    Asked,
    Begun,
    Caller,
    ClientLibrary,
    ClientSettings,
    Dropped,
    ExternalSystem,
    HostRequirement,
    NodeAddress,
    NodeSettings,
    Told,
)
from weaklink.harness.contracts.state_machine import CancelTimer, Complete, Observe, Send, SetTimer
from weaklink.harness.drivers.live import external_cluster, external_network, infrastructure
from weaklink.harness.drivers.live.adapter_calls import AdapterFailures
from weaklink.harness.drivers.live.cluster import Cluster
from weaklink.harness.drivers.live.ports import Reserved
from weaklink.harness.history.op import fail, info, invoke, ok, seen
from weaklink.harness.plan.schema import Named, Plan
from weaklink.harness.runner import build
from weaklink.harness.runner.build import load_plan
from weaklink.harness.runner.recheck import recheck_run
from weaklink.harness.runner.run import run_plan
from weaklink.harness.runner.run_options import Retention, RunOptions
from weaklink.systems.external.database_options import NatsOptions
from weaklink.systems.external.etcd import Etcd
from weaklink.systems.external.nats import Nats

EXAMPLES = ROOT / "docs" / "examples"
WALK = EXAMPLES.parent / "how-to/adapter.md"


@pytest.fixture
def tiny(monkeypatch: pytest.MonkeyPatch) -> Plan:
    """The plan of the example."""
    monkeypatch.syspath_prepend(str(EXAMPLES))
    return load_plan(EXAMPLES / "tiny.yaml")


def run(plan: Plan, results: Path) -> Any:
    return observed(plan, results)


def can_listen(port: int) -> bool:
    """Whether another program gets a port, asking for it as servers do."""
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            other.bind(("127.0.0.1", port))
            other.listen()
        except OSError:
            return False
        return True


def changed(plan: Plan, **fields: Any) -> Plan:
    from msgspec.structs import replace

    return replace(plan, **fields)


def with_database(monkeypatch: pytest.MonkeyPatch, **attributes: Any) -> None:
    """Replace the example adapter with a subclass that has these attributes.

    Patching the class itself would leak into other tests, because `isinstance` caches which
    protocols a class implements.
    """
    import tiny

    monkeypatch.setattr(tiny, "Tiny", type("Tiny", (tiny.Tiny,), attributes))


@pytest.mark.live
def test_example_of_the_docs_is_killed_paused_and_found_linearizable(
    tiny: Plan, tmp_path: Path, token: str, ports: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    tiny = changed(tiny, driver_options={"base_port": ports[0]})  # so that they are this machine's
    monkeypatch.chdir(tmp_path)  # results in a folder that is named from here, as by default
    others: list[bool] = []  # whether another program gets the port of the killed node
    kill = Cluster.kill

    async def killed(self: Any, node: str) -> Any:
        proof = await kill(self, node)
        others.extend(map(can_listen, self.network.addresses[node].ports.values()))
        return proof

    monkeypatch.setattr(Cluster, "kill", killed)
    came = run(tiny, Path("results"))
    assert others and not any(others)
    assert {name: one.verdict for name, one in came.results.items()} == dict.fromkeys(
        came.results, "valid"
    )
    assert came.exit == 0 and came.results["faults-applied"].data["kill"]["installed"] >= 1
    assert came.figures["node_peak_mb"] > 1
    assert "tiny:" in (came.folder / "n1" / "node.log").read_text()
    assert not processes(token)


@pytest.mark.live
def test_database_whose_port_others_take_as_it_starts_again_is_not_blamed(
    tiny: Plan, tmp_path: Path, ports: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        external_network, "sharing", dict
    )  # as of a program that no library reaches
    open_ports, said = Reserved.open, []

    def open_and_take(self: Reserved, is_open: bool) -> None:
        open_ports(self, is_open)
        if said == [True, False]:  # it has started and was killed
            others.enter_context(socket.create_server(("127.0.0.1", ports[0])))
        said.append(is_open)

    monkeypatch.setattr(Reserved, "open", open_and_take)
    plan = changed(tiny, driver_options={"base_port": ports[0]})
    with ExitStack() as others:
        came = run_plan(plan, RunOptions(results=tmp_path, retention=Retention.HISTORIES))
    nodes = came.results["node-crashes"]
    assert (came.exit, nodes.verdict) == (EXIT_UNKNOWN, "unknown")
    assert nodes.cause.startswith(
        f"port {ports[0]} was taken by user {os.getuid()} while n1 was down: node n1 ended"
    )
    again = recheck_run(came.folder)
    assert {name: one.verdict for name, one in again.judged.items()} == {
        name: one.verdict for name, one in came.results.items()
    }


def test_docs_show_the_example_as_it_is() -> None:
    text = WALK.read_text()
    for name in ("tiny.py", "tiny.yaml"):
        assert (EXAMPLES / name).read_text().rstrip() in text, name


@pytest.mark.live
def test_convergence_is_left_out_where_no_node_can_say_what_it_holds(
    tiny: Plan, tmp_path: Path, token: str
) -> None:
    plan = changed(tiny, nemesis=(), time_limit=SECOND)
    came = run(plan, tmp_path)
    assert "convergence" not in came.results
    assert any(note.code == NoteCode.CONVERGENCE_NOT_CHECKED for note in came.notes)


@pytest.mark.live
@pytest.mark.parametrize(
    ("needed", "cure"),
    [
        (HostRequirement("no-such-program", "its-package"), "apt-get install its-package"),
        (HostRequirement("no-such-program", pypi="its-package"), r"\S+ -m pip install its-package"),
    ],
)
def test_missing_program_is_named_with_its_package(
    needed: HostRequirement,
    cure: str,
    tiny: Plan,
    tmp_path: Path,
    token: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with_database(monkeypatch, node_settings=NodeSettings(requirements=(needed,)))
    with pytest.raises(InfrastructureError, match=f"no-such-program: {cure}"):
        run(tiny, tmp_path)
    assert not processes(token)


@pytest.mark.live
def test_missing_library_is_named_with_what_installs_it(
    tiny: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with_database(
        monkeypatch,
        client_settings=ClientSettings(library=ClientLibrary("no_such_library", "no-such-package")),
    )
    with pytest.raises(
        InfrastructureError, match=r"no_such_library: \S+ -m pip install no-such-package"
    ):
        run(tiny, tmp_path)


@pytest.mark.live
def test_taken_port_is_named(tiny: Plan, tmp_path: Path, ports: list[int], token: str) -> None:
    with socket.socket() as other:
        other.bind(("127.0.0.1", ports[0]))
        other.listen()
        plan = changed(tiny, driver_options={"base_port": ports[0]})
        with pytest.raises(
            InfrastructureError, match=rf"port {ports[0]} is in use: node n1 asked for it"
        ):
            run(plan, tmp_path)
    assert not processes(token)


@pytest.mark.live
def test_node_that_ends_before_it_is_ready_is_quoted(
    tiny: Plan, tmp_path: Path, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    import tiny as module

    broken = tmp_path / "broken.py"
    broken.write_text("import sys; sys.exit('it had enough')")
    monkeypatch.setattr(module, "SERVER", broken)
    with pytest.raises(
        InfrastructureError, match=r"(?s)n1 ended before it was ready.*it had enough"
    ):
        run(tiny, tmp_path)
    assert not processes(token)


@pytest.mark.live
def test_node_that_is_never_ready_is_named_with_what_ready_raised(
    tiny: Plan, tmp_path: Path, token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ready(self: Any, me: Any) -> bool:
        raise RuntimeError("the moon is wrong")

    with_database(monkeypatch, ready=ready, node_settings=NodeSettings(startup_timeout_s=0.5))
    with pytest.raises(
        InfrastructureError, match=r"n1 not ready in 0\.5 s \(RuntimeError: the moon is wr"
    ):
        run(tiny, tmp_path)
    assert not processes(token)


def plan_of(**fields: Any) -> Plan:
    fields = {"driver": "live", "workload": Named("register"), **fields}
    return Plan(name="x", system=Named("etcd"), **fields)


def test_database_cannot_be_simulated() -> None:
    assert ("driver", "unsupported") in plan_errors(plan_of(driver=DriverMode.SIM))


def test_database_is_cut_off_only_where_its_nodes_can_have_networks(
    tiny: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(infrastructure, "why_not_as_local", lambda: "the kernel says no")
    parted = changed(tiny, nodes=2, nemesis=(Named("partition", {"at": "0s", "duration": "1s"}),))
    assert not build.validate(parted)
    with pytest.raises(
        InfrastructureError, match=r"nodes cannot have networks of their own: the kernel sa"
    ):
        run_plan(parted, RunOptions(results=tmp_path))


def test_links_of_a_database_never_go_through_proxies() -> None:
    asked = plan_of(hosts="namespaces", driver_options={"network_backend": "proxy"})
    assert [field for field, _ in plan_errors(asked)] == ["driver_options.network_backend"]


def test_database_that_leaves_something_out_is_a_mistake_that_names_it(
    tiny: Plan, monkeypatch: pytest.MonkeyPatch
) -> None:
    import tiny as module

    monkeypatch.delattr(module.Tiny, "supports")
    missing = "tiny:Tiny: Tiny has no supports"
    with pytest.raises(PlanError, match=missing):
        build.build_plan(tiny)
    module.Without = type("Without", (ExternalSystem,), {"name": "without"})
    plan = changed(tiny, system=Named("tiny:Without"))
    with pytest.raises(PlanError, match=r"launch.*open_client") as raised:
        build.build_plan(plan)
    assert [(it.path, it.code) for it in raised.value.issues] == [("system", "plugin-failed")]


def test_old_nats_server_is_told_nothing_that_it_does_not_know() -> None:
    me = NodeAddress("n1", "127.0.0.1", Nats.node_settings.ports)

    def told(**options: str) -> bool:
        files = Nats(1, NatsOptions(**options)).launch(me, {"n1": me}, "").files
        return "sync_interval" in files["nats.conf"]

    assert (told(), told(sync_interval="2m"), told(sync_interval="always")) == (False, False, True)


# --- the client core


def caller() -> Caller:
    return Caller("n1", Etcd())


def test_operation_goes_home_and_one_that_names_a_node_goes_there() -> None:
    core = caller()
    here, there = invoke("read", key=1), invoke("read", key=1, node="n2")
    assert next(iter(core.invoke(here, 0))) == Send("n1", Asked(1, here, False))
    assert next(iter(core.invoke(there, 0))) == Send("n2", Asked(2, there, True))


def test_answer_completes_its_operation_once() -> None:
    core, op = caller(), invoke("read", key=1)
    core.invoke(op, 0)
    done = Answered(1, ok(op, 5))
    assert list(core.receive("n1", done, 7)) == [CancelTimer("limit"), Complete(ok(op, 5))]
    assert list(core.receive("n1", done, 8)) == []


@pytest.mark.parametrize(("f", "ends"), [("read", fail), ("write", info)])
def test_operation_out_of_time_is_dropped_and_a_write_is_unknown(f: str, ends: Any) -> None:
    core, op = caller(), invoke(f, key=1)
    core.invoke(op, 0)
    effects = list(core.timer("limit", 2 * SECOND))
    assert effects[1:] == [Send("n1", Dropped(1)), Complete(ends(op, "timeout"))]
    assert list(core.receive("n1", Answered(1, ok(op, 5)), 3 * SECOND)) == []


def test_time_of_an_operation_begins_once_its_client_has_begun() -> None:
    database = Etcd()
    database.client_settings = ClientSettings(slow_start=True)
    core, op = Caller("n1", database), invoke("read", key=1)
    assert list(core.invoke(op, 0))[1] == SetTimer("limit", 32 * SECOND)
    assert list(core.receive("n1", Begun(1), 9 * SECOND)) == [SetTimer("limit", 2 * SECOND)]
    late = list(core.timer("limit", 11 * SECOND))
    assert late[1:] == [Send("n1", Dropped(1)), Complete(fail(op, "timeout"))]


def test_timer_is_for_the_operation_whose_time_is_over_first() -> None:
    core = caller()
    core.invoke(invoke("lock", key=1), 0)  # which may take ten seconds
    assert list(core.invoke(invoke("write", 1, key=1), 0))[1] == SetTimer("limit", 2 * SECOND)


def test_what_a_session_sees_is_observed() -> None:
    line = seen("session", "expired")
    assert list(caller().receive("n1", Told(line), 0)) == [Observe(line)]


@pytest.mark.live
@pytest.mark.parametrize("method", ["launch", "invoke"])
def test_wrong_return_type_names_the_adapter_method(
    method: str, tiny: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def return_nothing(*_: object) -> None:
        pass

    if method == "launch":
        with_database(monkeypatch, launch=lambda *_: ["true"])
    else:
        monkeypatch.setattr("tiny.TinyClient.invoke", return_nothing)
    with pytest.raises(InfrastructureError) as raised:
        run_plan(tiny, RunOptions(results=tmp_path, retention=Retention.NONE))
    assert raised.value.code == "invalid-return-value"
    assert raised.value.info.fields["operation"] == method


@pytest.mark.live
def test_exceptions_of_optional_methods_are_reported(
    tiny: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def role(*_: object) -> None:
        raise KeyError

    async def dump(*_: object) -> None:
        raise ZeroDivisionError

    with_database(monkeypatch, role=role, dump=dump)
    monkeypatch.setattr(external_cluster, "FINAL_DUMP_TIMEOUT_S", 0.5)
    plan = changed(tiny, nemesis=(), time_limit=SECOND // 2)
    outcome = run_plan(plan, RunOptions(results=tmp_path, retention=Retention.NONE))
    of_role, of_dump = (str(n) for n in outcome.notes if n.code == NoteCode.ADAPTER_METHOD_FAILED)
    assert "KeyError" in of_role and "ZeroDivisionError" in of_dump


def test_optional_method_that_succeeded_once_is_not_reported() -> None:
    failures = AdapterFailures()
    for divisor in (0, 1, 0):
        with failures.catch("role", "n1"):
            divmod(1, divisor)
    assert failures.notes() == []
