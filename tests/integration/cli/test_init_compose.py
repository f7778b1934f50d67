"""`weaklink init` writes valid plans from Compose files. The tests need Compose, but no engine."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.compose_files import require_compose
from tests.support.paths import ROOT
from weaklink.harness.base.errors import UserError
from weaklink.harness.cli.commands.init import init_compose_plan
from weaklink.harness.runner import plan_loader

DATA = ROOT / "tests/data/compose"
PLAN = Path("generated.yaml")
UNUSABLE_FILES = {
    "host-network.override.yaml": "Compose rejects the file: .*neither an image nor a build",
    "host-network.yaml": "no service is left\nLeft out api: .*network_mode",
    "missing-env-file.yaml": "Compose rejects the file: env file",
    "privileged.yaml": "no service is left\nLeft out agent: `privileged`",
    "profiles.yaml": "no service is enabled. Choose a profile with --profile",
}


@pytest.fixture(autouse=True)
def _work_in_copy_of_test_data(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    require_compose()
    monkeypatch.chdir(shutil.copytree(DATA, tmp_path / "project"))
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")


def generate_plan(file: str = "compose.yaml") -> Any:
    """Run `init`, assert that its plan is valid, and return the plan's data."""
    init_compose_plan([file], (), PLAN)
    assert plan_loader.build_plans([str(PLAN)], plan_loader.PlanOverrides())
    return yaml.safe_load(PLAN.read_text())


def write_services(file: str = "compose.yaml", **services: Any) -> None:
    Path(file).write_text(yaml.safe_dump({"services": services}))


def run_cli(*arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "weaklink.harness.cli.main", *arguments]
    environment = {**os.environ, **variables}
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    "file", sorted({it.name for it in DATA.glob("*.yaml")} - {*UNUSABLE_FILES})
)
def test_plan_is_valid(file: str) -> None:
    assert generate_plan(file)["system"]["compose"] == file


@pytest.mark.parametrize(("file", "message"), UNUSABLE_FILES.items())
def test_unusable_file_is_an_error_and_no_plan_is_written(file: str, message: str) -> None:
    with pytest.raises(UserError, match=f"^{file}: {message}"):
        generate_plan(file)
    assert not PLAN.exists()


def test_openapi_document_is_not_taken_for_a_compose_file() -> None:
    with pytest.raises(UserError, match="init --openapi"):
        generate_plan(str(ROOT / "docs/examples/notes-openapi.yaml"))


def test_options_may_follow_the_compose_file() -> None:
    process = run_cli("init", "profiles.yaml", "--profile", "app", "-o", str(PLAN))
    assert process.returncode == 0, process.stderr
    assert yaml.safe_load(PLAN.read_text())["system"]["profiles"] == ["app"]


def test_service_that_cannot_be_isolated_is_excluded(capsys: pytest.CaptureFixture[str]) -> None:
    assert generate_plan("engine-socket.yaml")["system"]["exclude"] == ["proxy"]
    assert "Left out proxy: it mounts the engine's socket" in capsys.readouterr().out


def test_variable_that_points_outside_the_project_is_emptied() -> None:
    services = generate_plan("outside-database.yaml")["system"]["services"]
    assert services["api"] == services["worker"] == {"environment": {"DATABASE_URL": ""}}
    assert "hunter2" not in PLAN.read_text()


def test_variable_with_several_urls_of_the_project_is_kept() -> None:
    environment = {"ETCD_ENDPOINTS": "http://a:2379,http://b:2379"}
    write_services(a={"image": "a"}, b={"image": "b", "environment": environment})
    assert "services" not in generate_plan()["system"]


def test_variable_without_a_value_comes_from_the_shell() -> None:
    assert generate_plan("variables.yaml")["system"]["variables"] == {"MODE": "${MODE:-TODO}"}


def test_default_file_is_merged_with_its_override_file() -> None:
    write_services(api={"image": "api"})
    write_services("compose.override.yaml", api={"expose": [80]})
    assert generate_plan()["system"]["compose"] == ["compose.yaml", "compose.override.yaml"]


def test_jobs_and_the_request_are_guessed_from_commands_and_health_checks() -> None:
    check = {"test": "curl -f http://localhost:9000/up"}
    write_services(
        adminer={"image": "adminer", "ports": ["8080"]},
        schema={"image": "shop", "command": "python manage.py migrate"},
        shop={"image": "shop", "healthcheck": check},
    )
    plan = generate_plan()
    assert plan["system"]["services"] == {"schema": {"oneshot": True}, "shop": {"port": 9000}}
    assert plan["workload"]["operations"] == {"health": {"get": "/up", "service": "shop"}}


@pytest.mark.parametrize("image", ["example/api", "postgres", "redis"])
def test_commented_examples_are_valid_for_a_single_service(image: str) -> None:
    write_services(store={"image": image, "expose": [8000]})
    generate_plan()
    text = PLAN.read_text().replace("# order:", "order:").replace("# properties:", "properties:")
    PLAN.write_text(text.replace("\n#   -", "\n  -").replace("\n#     ", "\n    "))
    assert len(yaml.safe_load(PLAN.read_text())["properties"]) == 1
    assert plan_loader.build_plans([str(PLAN)], plan_loader.PlanOverrides())


def test_etcd_cluster_gets_the_register_workload() -> None:
    plan = generate_plan(str(ROOT / "docs/examples/compose-etcd/compose.yaml"))
    assert plan["workload"] == {"name": "register", "service": "etcd"}


def test_removed_native_option_points_to_the_documentation() -> None:
    process = run_cli("init", "compose.yaml", "--native", "-o", str(PLAN))
    assert process.returncode and not PLAN.exists()
    assert "docs/how-to/compose.md#simulate-the-project" in process.stderr


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: valkey")
def test_documented_translation_of_the_shop_passes_and_finds_the_seeded_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(shutil.copytree(ROOT / "docs/examples", tmp_path / "all") / "compose-shop")
    section = (ROOT / "docs/how-to/compose.md").read_text().partition("## Simulate the project")[2]
    system = section.split("```")[1].removeprefix("yaml")
    workload = Path("plan.yaml").read_text().partition("\nworkload:")[2]
    PLAN.write_text(f"{system}workload:{workload}")
    assert run_cli("run", str(PLAN), BUG="").returncode == 0
    process = run_cli("run", str(PLAN), BUG="lost")
    assert process.returncode == 1
    assert 'breaks "every accepted order is charged"' in process.stdout
