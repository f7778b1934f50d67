"""Variables from env files: their values, and the rejection of those that point outside a run."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from weaklink.harness.base.errors import PlanError
from weaklink.harness.build.build import load_plan
from weaklink.harness.plan.env_files import EnvironmentSources, load_environment


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def find_issues(text: str, **options: Any) -> list[str]:
    """Validate a plan whose program has an env file with this text, and return where it fails."""
    Path(".env").write_text(text)
    api = {"command": ["api", "{client}"], "env_file": ".env", **options}
    plan = {
        "system": {"services": {"api": api, "db": "postgres"}},
        "workload": {"name": "register", "service": "db"},
        "driver": "live",
    }
    try:
        load_plan(plan)
    except PlanError as error:
        assert "hunter2" not in str(error)
        return [f"{issue.location} {issue.path} {issue.code}" for issue in error.issues]
    return []


@pytest.mark.parametrize(
    "line",
    [
        "DATABASE_URL=postgres://me:hunter2@localhost/dev",
        "DATABASE_URL=postgresql:///dev",
        "URL=jdbc:mysql://db.internal:3306/dev",
        "URL=mongodb+srv://me:hunter2@cluster0.example.net",
        "CACHE=redis://",
        "CACHE=unix:///run/redis.sock",
        "PAYMENTS=https://api.example.com/v1",
        "CACHE=localhost:6379",
        "PEERS=[::1]:9092,10.0.0.2:9092",
        "CONNECTION=me:hunter2@tcp(127.0.0.1:3306)/dev",
        "CONNECTION='dbname=dev host=db password=hunter2'",
        "CONNECTION='Server=db;Password=hunter2'",
        "CONNECTION='Data Source=/srv/dev.db;Cache=Shared'",
        "POSTGRES_SERVER=localhost",
        "PGHOST=/var/run/postgresql",
        "REDIS_PORT=6379",
        "DATABASE_URL=sqlite:////srv/dev.db",
        "DATABASE_URL=sqlite+aiosqlite:///../dev.db",
        "DATABASE_URL=sqlite:///tmp/dev.db",
        "DATABASE_URL=file:/srv/dev.db?mode=rw",
        "STORE=/srv/dev.sqlite3",
        "STORE=data/../../dev.db",
        "DATA_DIR=/var/lib/app",
    ],
)
def test_external_reference_is_rejected_unless_overridden_or_allowed(line: str) -> None:
    text = f"DEBUG=1\n\n# A comment\n\n{line}\n"
    name = line.partition("=")[0]
    assert find_issues(text) == [f".env:5 {name} external-reference"]
    assert find_issues(text, environment={name: "{db}"}) == []
    assert find_issues(text, allow_external=[name]) == []


@pytest.mark.parametrize(
    "line",
    [
        "DATABASE_URL=sqlite:///db.sqlite3",
        "DATABASE_URL=sqlite:///:memory:",
        "DATABASE_URL=file:./dev.db",
        "DB_FILE=data/dev.db",
        "BROKER_URL=memory://",
        "DJANGO_ALLOWED_HOSTS=localhost,example.com",
        "CORS_ORIGINS=http://localhost:5173",
        "HOST=0.0.0.0\nPORT=8000",
        "SMTP_HOST=\nSMTP_PORT=587",
        "FROM_ADDRESS=shop@example.com",
        "START=12:30\nIMAGE=postgres:16\nAPP=shop.wsgi:application",
        "USE_X_FORWARDED_HOST=true",
        "LOG_FILE=/dev/stdout",
    ],
)
def test_variable_that_stays_inside_the_run_is_accepted(line: str) -> None:
    assert find_issues(line) == []


def test_host_and_port_are_judged_together_and_after_interpolation() -> None:
    text = "SHOP_HOST=localhost\nSHOP_PORT=5432\nURL=postgres://${SHOP_HOST}:${SHOP_PORT}/dev\n"
    host = {"SHOP_HOST": "{db_host}"}
    assert find_issues(text, environment=host) == [
        ".env:2 SHOP_PORT external-reference",
        ".env:3 URL external-reference",
    ]
    assert find_issues(text, environment={**host, "SHOP_PORT": "{db_port}"}) == []
    assert find_issues(text, allow_external=["SHOP_HOST", "URL"]) == []


def test_env_file_that_the_program_may_load_itself_is_checked_but_not_passed() -> None:
    assert find_issues("DB_HOST=db\n", env_file=[], cwd=".") == [
        ".env:1 DB_HOST external-reference"
    ]
    Path(".env").write_text("DEBUG=1")
    assert load_environment(EnvironmentSources(cwd=".")) == {}


def test_later_files_and_the_plan_take_precedence() -> None:
    Path("a").write_text('export A=1\nB=1\nC=1\nD="two\\nlines" # A comment\n')
    Path("b").write_text("B=2${A}${UNSET:-x}\nC=2\n")
    sources = EnvironmentSources(env_file=("a", "b"), environment={"C": "3"})
    assert load_environment(sources) == {"A": "1", "B": "21x", "C": "3", "D": "two\nlines"}


def test_unusable_files_and_directories_are_located() -> None:
    assert find_issues("A=1\nnot a variable\n") == [".env:2  invalid-value"]
    for key in ("env_file", "cwd"):
        (issue,) = find_issues("", **{key: "missing"})
        assert f"system.services.api.{key}" in issue and issue.endswith("unreadable-file")
