"""Tests of external database adapters, using the example docs/examples/tiny.py."""

from __future__ import annotations

import os
import socket
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.live.leaked_processes import find_processes
from tests.support.live.retry_inconclusive import run_until_conclusive
from tests.support.options import plan_errors
from tests.support.paths import ROOT
from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.errors import InfrastructureError, PlanError
from weaklink.harness.base.exit_codes import EXIT_UNKNOWN
from weaklink.harness.base.run_notes import NoteCode
from weaklink.harness.build import build
from weaklink.harness.build.build import load_plan
from weaklink.harness.build.plan_builder import find_plan_errors
from weaklink.harness.check.recheck import recheck_run
from weaklink.harness.drivers.live.nodes.cluster import LiveCluster
from weaklink.harness.drivers.live.platforms import placement
from weaklink.harness.drivers.live.platforms.local import addresses as local_network
from weaklink.harness.drivers.live.platforms.port_reservation import PortReservation
from weaklink.harness.drivers.live.programs import state_reader
from weaklink.harness.drivers.live.programs.adapter_calls import AdapterFailures
from weaklink.harness.history.op import fail, info, invoke, observation, ok
from weaklink.harness.interfaces.driver_kind import DriverMode
from weaklink.harness.interfaces.external_settings import (
    ClientLibrary,
    ClientSettings,
    HostRequirement,
    NodeSettings,
)
from weaklink.harness.interfaces.external_system import ExternalSystem
from weaklink.harness.interfaces.gateway_client import (
    GatewayCancel,
    GatewayClient,
    GatewayObservation,
    GatewayRequest,
    GatewayResponse,
    GatewayStarted,
)
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    RecordObservation,
    Send,
    SetTimer,
)
from weaklink.harness.plan.schema import ComponentSpec, Plan
from weaklink.harness.run.options import Retention, RunOptions
from weaklink.harness.run.run_plan import run_plan
from weaklink.systems.databases.etcd.server import EtcdSystem
from weaklink.systems.databases.nats.options import NatsOptions
from weaklink.systems.databases.nats.server import NatsSystem

EXAMPLES = ROOT / "docs" / "examples"


@pytest.fixture
def tiny_plan(monkeypatch: pytest.MonkeyPatch) -> Plan:
    monkeypatch.syspath_prepend(str(EXAMPLES))
    return load_plan(EXAMPLES / "tiny.yaml")


def run(plan: Plan, results: Path) -> Any:
    return run_until_conclusive(plan, results)


def can_listen(port: int) -> bool:
    """Return whether a server that sets SO_REUSEADDR can listen on the port."""
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind(("127.0.0.1", port))
            sock.listen()
        except OSError:
            return False
        return True


def replace_fields(plan: Plan, **fields: Any) -> Plan:
    from msgspec.structs import replace

    return replace(plan, **fields)


def patch_adapter(monkeypatch: pytest.MonkeyPatch, **attributes: Any) -> None:
    """Replace the example adapter with a subclass that has these attributes.

    Patching the class itself would leak into other tests, because `isinstance` caches which
    protocols a class implements.
    """
    import tiny

    monkeypatch.setattr(tiny, "Tiny", type("Tiny", (tiny.Tiny,), attributes))


@pytest.mark.live
@pytest.mark.usefixtures("skip_plots")
def test_docs_example_is_linearizable_under_kill_and_pause(
    tiny_plan: Plan,
    tmp_path: Path,
    run_token: str,
    ports: list[int],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # A base port keeps the nodes in the host's network namespace.
    tiny_plan = replace_fields(tiny_plan, driver_options={"base_port": ports[0]})
    monkeypatch.chdir(tmp_path)  # Use a relative results directory, like the default.
    ports_available: list[bool] = []  # Whether each port of a killed node could be taken.
    kill = LiveCluster.kill

    async def kill_and_probe_ports(self: Any, node: str) -> Any:
        evidence = await kill(self, node)
        ports_available.extend(map(can_listen, self.network.addresses[node].ports.values()))
        return evidence

    monkeypatch.setattr(LiveCluster, "kill", kill_and_probe_ports)
    result = run(tiny_plan, Path("results"))
    assert ports_available and not any(ports_available)
    assert {name: check.verdict for name, check in result.results.items()} == dict.fromkeys(
        result.results, "valid"
    )
    assert result.exit_code == 0 and result.results["faults-applied"].data["kill"]["installed"] >= 1
    assert result.metrics["node_peak_mb"] > 1
    assert "tiny:" in (result.directory / "n1" / "node.log").read_text()
    assert not find_processes(run_token)


@pytest.mark.live
@pytest.mark.usefixtures("skip_plots")
def test_port_taken_during_restart_gives_unknown_verdict(
    tiny_plan: Plan, tmp_path: Path, ports: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    # Imitate a program that ignores LD_PRELOAD.
    monkeypatch.setattr(local_network, "add_reuseport_preload", dict)
    open_ports = PortReservation.set_bindable
    open_calls = []

    def open_and_take(self: PortReservation, is_open: bool) -> None:
        open_ports(self, is_open)
        if open_calls == [True, False]:  # The node has started and been killed.
            stack.enter_context(socket.create_server(("127.0.0.1", ports[0])))
        open_calls.append(is_open)

    monkeypatch.setattr(PortReservation, "set_bindable", open_and_take)
    plan = replace_fields(tiny_plan, driver_options={"base_port": ports[0]})
    with ExitStack() as stack:
        result = run_plan(plan, RunOptions(results_dir=tmp_path, retention=Retention.HISTORIES))
    crash_check = result.results["node-crashes"]
    assert (result.exit_code, crash_check.verdict) == (EXIT_UNKNOWN, "unknown")
    assert crash_check.message.startswith(
        f"port {ports[0]} was taken by user {os.getuid()} while n1 was down: node n1 exited"
    )
    rechecked = recheck_run(result.directory)
    assert {name: check.verdict for name, check in rechecked.outcomes.items()} == {
        name: check.verdict for name, check in result.results.items()
    }


@pytest.mark.live
def test_convergence_check_is_skipped_without_state_dump(
    tiny_plan: Plan, tmp_path: Path, run_token: str
) -> None:
    plan = replace_fields(tiny_plan, nemesis=(), time_limit=SECOND)
    result = run(plan, tmp_path)
    assert "convergence" not in result.results
    assert not result.gaps


@pytest.mark.live
@pytest.mark.parametrize(
    ("requirement", "install_hint"),
    [
        (HostRequirement("no-such-program", "its-package"), "apt-get install its-package"),
        (HostRequirement("no-such-program", pypi="its-package"), r"\S+ -m pip install its-package"),
    ],
)
def test_missing_program_error_has_install_hint(
    requirement: HostRequirement,
    install_hint: str,
    tiny_plan: Plan,
    tmp_path: Path,
    run_token: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    patch_adapter(monkeypatch, node_settings=NodeSettings(requirements=(requirement,)))
    with pytest.raises(InfrastructureError, match=f"no-such-program: {install_hint}"):
        run(tiny_plan, tmp_path)
    assert not find_processes(run_token)


@pytest.mark.live
def test_missing_library_error_has_install_hint(
    tiny_plan: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    patch_adapter(
        monkeypatch,
        client_settings=ClientSettings(library=ClientLibrary("no_such_library", "no-such-package")),
    )
    with pytest.raises(
        InfrastructureError, match=r"no_such_library: \S+ -m pip install no-such-package"
    ):
        run(tiny_plan, tmp_path)


@pytest.mark.live
def test_port_in_use_is_reported(
    tiny_plan: Plan, tmp_path: Path, ports: list[int], run_token: str
) -> None:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", ports[0]))
        sock.listen()
        plan = replace_fields(tiny_plan, driver_options={"base_port": ports[0]})
        with pytest.raises(
            InfrastructureError, match=rf"port {ports[0]} is in use: node n1 needs this port"
        ):
            run(plan, tmp_path)
    assert not find_processes(run_token)


@pytest.mark.live
def test_exit_before_ready_is_reported_with_node_output(
    tiny_plan: Plan, tmp_path: Path, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    import tiny as module

    broken = tmp_path / "broken.py"
    broken.write_text("import sys; sys.exit('it had enough')")
    monkeypatch.setattr(module, "SERVER", broken)
    with pytest.raises(
        InfrastructureError, match=r"(?s)n1 exited before it was ready.*it had enough"
    ):
        run(tiny_plan, tmp_path)
    assert not find_processes(run_token)


@pytest.mark.live
def test_startup_timeout_reports_readiness_exception(
    tiny_plan: Plan, tmp_path: Path, run_token: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def ready(self: Any, address: Any) -> bool:
        raise RuntimeError("the moon is wrong")

    async def accept(address: Any) -> bool:
        return True

    # The adapter is asked only once the server listens, which may take longer than the timeout.
    monkeypatch.setattr(
        "weaklink.harness.drivers.live.programs.probes._accepts_connections", accept
    )
    patch_adapter(monkeypatch, ready=ready, node_settings=NodeSettings(startup_timeout_s=0.5))
    with pytest.raises(
        InfrastructureError, match=r"n1 was not ready within 0\.5 s \(RuntimeError: the moon is wr"
    ):
        run(tiny_plan, tmp_path)
    assert not find_processes(run_token)


def make_etcd_plan(**fields: Any) -> Plan:
    fields = {"driver": DriverMode.LIVE, "workload": ComponentSpec("register"), **fields}
    return Plan(name="x", system=ComponentSpec("etcd"), **fields)


def test_database_cannot_be_simulated() -> None:
    assert ("driver", "unsupported") in plan_errors(make_etcd_plan(driver=DriverMode.SIM))


def test_database_partition_requires_network_namespaces(
    tiny_plan: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(placement, "loopback_nat_unavailable_reason", lambda: "the kernel says no")
    partition_plan = replace_fields(
        tiny_plan, nodes=2, nemesis=(ComponentSpec("partition", {"at": "0s", "duration": "1s"}),)
    )
    assert not find_plan_errors(partition_plan)
    with pytest.raises(
        InfrastructureError, match=r"cannot create network namespaces for the nodes: the kernel sa"
    ):
        run_plan(partition_plan, RunOptions(results_dir=tmp_path))


def test_database_rejects_proxy_network_backend() -> None:
    plan = make_etcd_plan(hosts="namespaces", driver_options={"network_backend": "proxy"})
    assert [field for field, _ in plan_errors(plan)] == ["driver_options.network_backend"]


def test_incomplete_adapter_error_names_missing_members(
    tiny_plan: Plan, monkeypatch: pytest.MonkeyPatch
) -> None:
    import tiny as module

    monkeypatch.delattr(module.Tiny, "supports")
    missing = "tiny:Tiny: Tiny has no supports"
    with pytest.raises(PlanError, match=missing):
        build.build_plan(tiny_plan)
    module.Without = type("Without", (ExternalSystem,), {"name": "without"})
    plan = replace_fields(tiny_plan, system=ComponentSpec("tiny:Without"))
    with pytest.raises(PlanError, match=r"launch.*open_client") as raised:
        build.build_plan(plan)
    assert [(issue.path, issue.code) for issue in raised.value.issues] == [
        ("system", "plugin-failed")
    ]


def test_nats_config_omits_default_sync_interval() -> None:
    address = NodeAddress("n1", "127.0.0.1", NatsSystem.node_settings.ports)

    def has_sync_interval(**options: str) -> bool:
        files = NatsSystem(1, NatsOptions(**options)).launch(address, {"n1": address}, "").files
        return "sync_interval" in files["nats.conf"]

    assert (
        has_sync_interval(),
        has_sync_interval(sync_interval="2m"),
        has_sync_interval(sync_interval="always"),
    ) == (False, False, True)


# The gateway client


def make_caller() -> GatewayClient:
    system = EtcdSystem()
    return GatewayClient("n1", system.client_settings, system.node_settings)


def test_operation_goes_to_home_node_unless_it_names_another() -> None:
    client = make_caller()
    default_op = invoke("read", key=1)
    pinned_op = invoke("read", key=1, node="n2")
    assert next(iter(client.invoke(default_op, 0))) == Send(
        "n1", GatewayRequest(1, default_op, False)
    )
    assert next(iter(client.invoke(pinned_op, 0))) == Send("n2", GatewayRequest(2, pinned_op, True))


def test_response_completes_its_operation_once() -> None:
    client = make_caller()
    op = invoke("read", key=1)
    client.invoke(op, 0)
    response = GatewayResponse(1, ok(op, 5))
    assert list(client.receive("n1", response, 7)) == [CancelTimer("limit"), CompleteOp(ok(op, 5))]
    assert list(client.receive("n1", response, 8)) == []


@pytest.mark.parametrize(("f", "complete_as"), [("read", fail), ("write", info)])
def test_timeout_fails_read_and_leaves_write_indeterminate(f: str, complete_as: Any) -> None:
    client = make_caller()
    op = invoke(f, key=1)
    client.invoke(op, 0)
    effects = list(client.on_timer("limit", 2 * SECOND))
    assert effects[1:] == [Send("n1", GatewayCancel(1)), CompleteOp(complete_as(op, "timeout"))]
    assert list(client.receive("n1", GatewayResponse(1, ok(op, 5)), 3 * SECOND)) == []


def test_operation_timeout_starts_after_client_startup() -> None:
    database = EtcdSystem()
    database.client_settings = ClientSettings(slow_start=True)
    client = GatewayClient("n1", database.client_settings, database.node_settings)
    op = invoke("read", key=1)
    assert list(client.invoke(op, 0))[1] == SetTimer("limit", 32 * SECOND)
    assert list(client.receive("n1", GatewayStarted(1), 9 * SECOND)) == [
        SetTimer("limit", 2 * SECOND)
    ]
    late = list(client.on_timer("limit", 11 * SECOND))
    assert late[1:] == [Send("n1", GatewayCancel(1)), CompleteOp(fail(op, "timeout"))]


def test_timer_is_set_to_earliest_deadline() -> None:
    client = make_caller()
    client.invoke(invoke("lock", key=1), 0)  # Its timeout is ten seconds.
    assert list(client.invoke(invoke("write", 1, key=1), 0))[1] == SetTimer("limit", 2 * SECOND)


def test_session_event_is_recorded_as_observation() -> None:
    line = observation("session", "expired")
    assert list(make_caller().receive("n1", GatewayObservation(line), 0)) == [
        RecordObservation(line)
    ]


@pytest.mark.live
@pytest.mark.parametrize("method", ["launch", "invoke"])
def test_wrong_return_type_names_the_adapter_method(
    method: str, tiny_plan: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def return_nothing(*_: object) -> None:
        pass

    if method == "launch":
        patch_adapter(monkeypatch, launch=lambda *_: ["true"])
    else:
        monkeypatch.setattr("tiny.TinyClient.invoke", return_nothing)
    with pytest.raises(InfrastructureError) as raised:
        run_plan(tiny_plan, RunOptions(results_dir=tmp_path, retention=Retention.NONE))
    assert raised.value.code == "invalid-return-value"
    assert raised.value.info.fields["operation"] == method


@pytest.mark.live
def test_exceptions_of_optional_methods_are_reported(
    tiny_plan: Plan, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def role(*_: object) -> None:
        raise KeyError

    async def dump(*_: object) -> None:
        raise ZeroDivisionError

    patch_adapter(monkeypatch, role=role, dump=dump)
    monkeypatch.setattr(state_reader, "FINAL_DUMP_TIMEOUT_S", 0.5)
    plan = replace_fields(tiny_plan, nemesis=(), time_limit=SECOND // 2)
    outcome = run_plan(plan, RunOptions(results_dir=tmp_path, retention=Retention.NONE))
    role_note, dump_note = (
        str(n) for n in outcome.notes if n.code == NoteCode.ADAPTER_METHOD_FAILED
    )
    assert "KeyError" in role_note and "ZeroDivisionError" in dump_note


def test_optional_method_that_succeeded_once_is_not_reported() -> None:
    failures = AdapterFailures()
    for divisor in (0, 1, 0):
        with failures.catch("role", "n1"):
            divmod(1, divisor)
    assert failures.notes() == list(failures.find_gaps(["n1"])) == []


def test_role_that_always_fails_is_a_gap_if_the_nodes_have_terms() -> None:
    failures = AdapterFailures()
    with failures.catch("role", "n1"):
        raise KeyError
    assert [gap.code for gap in failures.find_gaps(["n1"])] == ["check-skipped"]
    assert list(failures.find_gaps([])) == []
