"""`weaklink init` writes valid plans from Compose files. The observations are faked."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from apps.tests.support.compose_files import observe_declarations, require_compose
from tests.support.paths import ROOT
from weaklink.apps.cli import init
from weaklink.apps.cli.init import init_compose_plan
from weaklink.apps.compose import compose_trial
from weaklink.apps.compose.compose_plan import draft_compose_plan
from weaklink.harness.base.errors import UserError
from weaklink.harness.build import plan_loader
from weaklink.harness.plan.overrides import PlanOverrides

DATA = ROOT / "apps/tests/data/compose"
PLAN = Path("generated.yaml")
UNUSABLE_FILES = {
    "engine-socket.yaml": "because api depends on it.*`scale: 0`",
    "fixed-address.yaml": "no service accepts connections",
    "host-network.override.yaml": "neither an image nor a build",
    "host-network.yaml": "api cannot be isolated: .*network_mode",
    "missing-env-file.yaml": "env file",
    "privileged.yaml": "agent cannot be isolated: `privileged`",
    "profiles.yaml": "no service is enabled. Choose a profile with --profile",
}


@pytest.fixture(autouse=True)
def _work_in_copy_of_test_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_compose()
    monkeypatch.chdir(shutil.copytree(DATA, tmp_path / "project"))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    monkeypatch.setattr(compose_trial, "observe_project", observe_declarations)
    monkeypatch.setattr(init, "answer_or_prompt", lambda _: lambda _, choices: choices[0])


def generate_plan(file: str = "compose.yaml") -> Any:
    """Run `init`, assert that its plan is valid, and return the plan's data."""
    init_compose_plan([file], (), PLAN)
    assert plan_loader.build_plans([str(PLAN)], PlanOverrides())
    return yaml.safe_load(PLAN.read_text())


def write_services(file: str = "compose.yaml", **services: Any) -> None:
    Path(file).write_text(yaml.safe_dump({"services": services}))


def run_cli(*arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "weaklink.harness.cli.main", *arguments]
    environment = {**os.environ, **variables}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    "file", sorted({path.name for path in DATA.glob("*.yaml")} - set(UNUSABLE_FILES))
)
def test_plan_is_valid(file: str) -> None:
    assert generate_plan(file)["system"]["compose"] == file


@pytest.mark.parametrize(("file", "message"), UNUSABLE_FILES.items())
def test_unusable_file_is_an_error_and_no_plan_is_written(file: str, message: str) -> None:
    with pytest.raises(UserError, match=f"{file}: .*{message}"):
        generate_plan(file)
    assert not PLAN.exists()


def test_options_may_follow_the_compose_file() -> None:
    process = run_cli("init", "profiles.yaml", "--profile", "app", DOCKER_HOST="unix:///none.sock")
    assert "cannot start profiles.yaml to observe its services" in process.stderr


def test_service_that_cannot_be_isolated_is_excluded(capsys: pytest.CaptureFixture[str]) -> None:
    socket = "/var/run/docker.sock:/var/run/docker.sock"
    write_services(
        api={"image": "api", "expose": [80], "depends_on": ["agent"]},
        agent={"image": "agent", "privileged": True, "scale": 0},
        proxy={"image": "traefik", "volumes": [socket]},
    )
    assert generate_plan()["system"]["exclude"] == ["proxy"]
    assert "Left out proxy: it mounts the engine's socket" in capsys.readouterr().out


def test_variable_that_points_outside_the_project_is_replaced() -> None:
    services = generate_plan("outside-database.yaml")["system"]["services"]
    blocked = {"DATABASE_URL": "postgresql://database-url.example"}
    assert services["api"] == services["worker"] == {"environment": blocked}
    assert "hunter2" not in PLAN.read_text()


def test_variable_with_several_urls_of_the_project_is_kept() -> None:
    environment = {"ETCD_ENDPOINTS": "http://a:2379,http://b:2379"}
    write_services(a={"image": "a", "expose": [2379]}, b={"image": "b", "environment": environment})
    assert "services" not in generate_plan()["system"]


def test_variable_without_a_value_comes_from_the_shell() -> None:
    assert generate_plan("variables.yaml")["system"]["variables"] == {"MODE": "${MODE:-TODO}"}


def test_default_file_is_merged_with_its_override_file() -> None:
    write_services(api={"image": "api"})
    write_services("compose.override.yaml", api={"expose": [80]})
    assert generate_plan()["system"]["compose"] == ["compose.yaml", "compose.override.yaml"]


def test_request_is_that_of_the_health_check() -> None:
    check = {"test": "curl -f http://localhost:9000/up"}
    write_services(shop={"image": "shop", "healthcheck": check, "expose": [9000]})
    operations = generate_plan()["workload"]["operations"]
    assert operations == {"health": {"get": "/up", "service": "shop"}}


@pytest.mark.parametrize(
    ("gateway", "message"),
    [
        ({"depends_on": ["app"]}, "gateway depends on it"),
        ({"environment": {"UPSTREAM": "http://app:8080"}}, "UPSTREAM of gateway points at it"),
        ({}, "app publishes a port, but is left out"),
    ],
)
def test_application_is_never_left_out_silently(gateway: dict[str, Any], message: str) -> None:
    write_services(
        gateway={"image": "nginx", "ports": ["80:80"], **gateway},
        app={"image": "app", "pid": "host", "ports": ["8080:8080"]},
    )
    with pytest.raises(UserError, match=f"{message}.*To include it"):
        draft_compose_plan(["compose.yaml"], (), "plan.yaml", "")
    Path("compose.override.yaml").write_text("services: {app: {pid: !reset null }}")
    assert "exclude" not in generate_plan()["system"]


def test_entry_can_name_a_port() -> None:
    write_services(api={"image": "api", "ports": ["9090", "80"]})
    assert "api: {port: 80}" in draft_compose_plan(["compose.yaml"], (), "", "api:80").text
    with pytest.raises(UserError, match="expected one of api:9090, api:80"):
        draft_compose_plan(["compose.yaml"], (), "", "web")


@pytest.mark.parametrize("image", ["example/api", "postgres", "redis"])
def test_commented_examples_are_valid_for_a_single_service(image: str) -> None:
    write_services(store={"image": image, "expose": [8000]})
    generate_plan()
    text = PLAN.read_text().replace("# order:", "order:").replace("# properties:", "properties:")
    PLAN.write_text(text.replace("\n#   -", "\n  -").replace("\n#     ", "\n    "))
    assert len(yaml.safe_load(PLAN.read_text())["properties"]) == 1
    assert plan_loader.build_plans([str(PLAN)], PlanOverrides())


def test_etcd_cluster_gets_the_register_workload() -> None:
    plan = generate_plan(str(ROOT / "apps/docs/examples/compose-etcd/compose.yaml"))
    assert plan["workload"] == {"name": "register", "service": "etcd"}


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: valkey")
def test_documented_translation_of_the_shop_passes_and_finds_the_seeded_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(
        shutil.copytree(ROOT / "apps/docs/examples", tmp_path / "all") / "compose-shop"
    )
    section = (
        (ROOT / "apps/docs/how-to/compose.md").read_text().partition("## Simulate the project")[2]
    )
    system = section.split("```")[1].removeprefix("yaml")
    workload = Path("plan.yaml").read_text().partition("\nworkload:")[2]
    PLAN.write_text(f"{system}workload:{workload}")
    assert run_cli("run", str(PLAN), BUG="").returncode == 0
    process = run_cli("run", str(PLAN), BUG="lost")
    assert process.returncode == 1
    assert 'breaks "every accepted order is charged"' in process.stdout
