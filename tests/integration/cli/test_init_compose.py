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


def generate_plan(file: str = "compose.yaml", *, native: bool = False) -> Any:
    """Run `init`, assert that its plan is valid, and return the plan's data."""
    init_compose_plan([file], (), PLAN, native=native)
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


def make_program(**keys: Any) -> dict[str, Any]:
    """Return a service that runs Python code from the project's directory."""
    mounted = {"image": "python:3.13", "volumes": [".:/app"], "working_dir": "/app"}
    return {**mounted, "command": "python app.py", **keys}


def translate(**services: Any) -> Any:
    """Return the services of the valid plan that `--native` writes for these Compose services."""
    write_services(**services)
    return generate_plan(native=True)["system"]["services"]


def read_notes(capsys: pytest.CaptureFixture[str]) -> str:
    """Return what `init` printed, and assert that the plan contains each note too."""
    printed = capsys.readouterr().out
    plan = " ".join(PLAN.read_text().replace("#", "").split())
    notes = [line.strip() for line in printed.splitlines()[1:-1] if not line.startswith("  line ")]
    assert [note for note in notes if note not in plan] == []
    return printed


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ("postgresql://shop:pw@main-db:5432/shop?sslmode=disable", "{main_db}?sslmode=disable"),
        (
            "postgresql+psycopg://shop@pg/shop",
            "postgresql+psycopg://{main_db_user}:{main_db_password}@{main_db_host}:{main_db_port}"
            "/postgres",
        ),
        ("redis://cache", "{cache}"),
        ("redis://cache:6379/2", "redis://:{cache_password}@{cache_host}:{cache_port}/2"),
        ("http://api:8000/v1/orders", "http://{api_host}:{api_port}/v1/orders"),
        ("api:8000", "{api_host}:{api_port}"),
        ("https://api.example.com/cache", "https://api.example.com/cache"),
        ("cache", "cache"),
        ("{node} costs $${PRICE}", "{{node}} costs $${{PRICE}}"),
    ],
)
def test_native_plan_replaces_addresses_with_placeholders(value: str, expected: str) -> None:
    services = translate(
        **{"main-db": {"image": "postgres", "container_name": "pg"}},
        cache={"image": "redis"},
        api=make_program(expose=[8000]),
        worker=make_program(environment={"TARGET": value}),
    )
    assert services["worker"]["environment"] == {"TARGET": expected}


def test_native_plan_replaces_the_variables_that_go_with_a_host(
    capsys: pytest.CaptureFixture[str],
) -> None:
    variables = {"DB_HOST": "db", "DB_USER": "shop", "DB_PASS": "pw", "DB_NAME": "shop"}
    services = translate(db={"image": "postgres"}, api=make_program(environment=variables))
    assert services["api"]["environment"] == {
        "DB_HOST": "{db_host}",
        "DB_PORT": "{db_port}",
        "DB_USER": "{db_user}",
        "DB_PASS": "{db_password}",
        "DB_NAME": "postgres",
    }
    assert "api: guessed that it reads DB_PORT" in read_notes(capsys)


def test_native_plan_takes_the_program_from_the_target_stage_of_the_dockerfile(
    capsys: pytest.CaptureFixture[str],
) -> None:
    Path("app/src").mkdir()
    Path("app/Dockerfile").write_text(
        "FROM python:3.13 AS base\nWORKDIR /srv\nCOPY --chown=1 src .\n"
        "ENV PYTHONPATH=/srv/lib \\\n  # A comment.\n  MODE=base PATH=/venv/bin\n"
        'FROM base AS web\nENTRYPOINT ["/entrypoint.sh"]\nCMD uvicorn app:app --reload\n'
        'FROM base\nENV MODE test\nCMD ["pytest"]\n'
    )
    web = {"build": {"context": "app", "target": "web"}, "ports": ["80:8000"], "restart": "always"}
    assert translate(web=web | {"deploy": {"replicas": 2}})["web"] == {
        "command": ["uvicorn", "app:app", "--port", "{client}"],
        "cwd": "app/src",
        "environment": {"PYTHONPATH": "./lib", "MODE": "base"},
        "replicas": 2,
        "restart": "always",
    }
    assert "web: left out the entrypoint /entrypoint.sh" in read_notes(capsys)


def test_native_plan_keeps_database_settings_and_lists_the_differences(
    capsys: pytest.CaptureFixture[str],
) -> None:
    scripts = ["./config:/docker-entrypoint-initdb.d"]
    services = translate(
        db={"image": "postgres:17", "command": "postgres -c fsync=off", "volumes": scripts},
        cache={"image": "redis:7", "command": "redis-server --save 60 1 --requirepass pw"},
        mail={"image": "mailhog"},
        api=make_program(environment={"MAIL": "smtp://mail:25"}, depends_on=["mail", "db"]),
    )
    assert services["db"] == {"postgres": {"settings": {"fsync": "off"}}}
    assert services["cache"] == {"valkey": {"settings": {"save": "60 1"}}}
    assert services["api"]["depends_on"] == ["db"]
    notes = read_notes(capsys)
    for expected in (
        "Left out mail",
        "api: it cannot reach mail",
        "db: Weaklink's PostgreSQL replaces postgres:17",
        "db: left out /docker-entrypoint-initdb.d",
        "cache: Weaklink's Valkey replaces redis:7",
        "cache: guessed that it has no append-only file",
        "cache: found its address in no command or variable",
    ):
        assert expected in notes


def test_native_plan_has_no_dependency_cycle(capsys: pytest.CaptureFixture[str]) -> None:
    program = make_program(expose=[80], environment={"A": "http://a", "B": "http://b"})
    services = translate(a=program, b=program)
    assert services["a"]["environment"]["A"] == "http://{address}:{client}"
    assert services["a"]["environment"]["B"] == "http://{b_host}:{b_port}"
    assert "b: it cannot reach a, because" in read_notes(capsys)


def test_native_plan_contains_no_secret_from_env_files(capsys: pytest.CaptureFixture[str]) -> None:
    Path(".env").write_text("API_TOKEN=hunter2-a\n")
    Path("api.env").write_text("SECRET_KEY=hunter2-b\nQUEUES=redis://cache amqp://a:hunter2-c@b\n")
    api = translate(
        cache={"image": "redis", "command": "redis-server --user api on '>${API_TOKEN}'"},
        api=make_program(command="python app.py --token=${API_TOKEN}", env_file="api.env"),
    )["api"]
    assert api["command"][-1] == "--token=${API_TOKEN:-TODO}"
    assert "hunter2" not in PLAN.read_text()
    assert "did not copy the secrets API_TOKEN, QUEUES, SECRET_KEY" in read_notes(capsys)


def test_native_plan_needs_a_python_service() -> None:
    with pytest.raises(UserError, match=r"found no Python service .* omit --native"):
        generate_plan("web-and-database.yaml", native=True)


@pytest.mark.real
@pytest.mark.needs("system: postgres", "system: valkey")
def test_native_plan_for_the_shop_passes_and_finds_the_seeded_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(shutil.copytree(ROOT / "docs/examples", tmp_path / "all") / "compose-shop")
    assert run_cli("init", "compose.yaml", "--native", "-o", str(PLAN)).returncode == 0
    assert "PASS  generated  (process-sim" in run_cli("run", str(PLAN)).stdout

    system = PLAN.read_text().partition("\nworkload:")[0]
    workload = Path("plan.yaml").read_text().partition("\nworkload:")[2]
    PLAN.write_text(f"{system}\nworkload:{workload}driver: sim\n")
    assert run_cli("run", str(PLAN), BUG="").returncode == 0
    process = run_cli("run", str(PLAN), BUG="lost")
    assert process.returncode == 1
    assert 'breaks "every accepted order is charged"' in process.stdout
