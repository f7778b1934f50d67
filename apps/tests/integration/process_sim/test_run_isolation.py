"""Simulated programs, and the commands of operations and properties, are isolated like nodes."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.integration.live.test_run_isolation import (
    CONFINED,
    DUMP_ENV_SOURCE,
    SERVER_SOURCE,
    check_background_processes_end,
    check_backtracking_trigger,
    check_braces_in_variable,
    check_command_file,
    check_env_file,
    check_nothing_is_left,
    check_shared_cwd,
    check_signal_stops_command,
    check_user_flag_is_suggested,
    check_variables_of_children,
    make_long_command,
    run_plan,
    save_command,
    write_plan,
)
from tests.support.suites_plugin import NIGHT_ONLY
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_OK
from weaklink.harness.drivers.live.platforms.namespaces import unshare
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory

# The tests of the core have the same live runs, but without operations and properties.
DRIVERS = ("sim", pytest.param("live", marks=NIGHT_ONLY))


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "server.py").write_text(SERVER_SOURCE)
    (tmp_path / "dump.py").write_text(DUMP_ENV_SOURCE)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def short_tmpdir() -> Iterator[Path]:
    """A directory whose path is short enough for the simulator's socket."""
    with ScratchDirectory("t", "/tmp") as path:
        yield path


@pytest.mark.skipif(not unshare.has_admin_capability(), reason="mounting needs root")
def test_simulated_programs_cannot_delete_files_on_other_mounts() -> None:
    victims = ["/srv/with space/file", "/srv/sibling/file", "/srv/file"]
    write_plan(
        f"for path in {victims}:\n"
        "    try: os.remove(path)\n"
        "    except OSError as error: print(path, error.errno, flush=True)"
    )
    script = """
    mount -t tmpfs none /srv; mkdir "/srv/with space" /srv/sibling
    mount -t tmpfs none "/srv/with space"; touch "/srv/with space/file" /srv/sibling/file /srv/file
    "$@" >&2; find /srv -name file
    """
    process = run_plan("sim", prefix=("unshare", "--mount", "sh", "-ec", script, "sh"))
    assert sorted(process.stdout.splitlines()) == sorted(victims), process.stderr
    errors = Path("results/latest/api1/node.log").read_text().splitlines()
    assert errors == ["/srv/sibling/file 30", "/srv/file 30"]  # EROFS; the mount has an overlay


def test_a_low_limit_on_open_files_is_raised_or_reported() -> None:
    write_plan()
    soft = run_plan("sim", prefix=("sh", "-c", 'ulimit -Sn 64; exec "$@"', "sh"))
    assert soft.returncode == EXIT_OK, soft.stdout
    hard = run_plan("sim", prefix=("sh", "-c", 'ulimit -n 64; exec "$@"', "sh"))
    assert hard.returncode == EXIT_ERROR and "ulimit -n" in hard.stdout


@pytest.mark.needs("system: postgres")
def test_postgres_ignores_pg_variables_and_skips_missing_tables() -> None:
    database = {"db": {"postgres": {"setup": "create table t (id int)"}}}
    write_plan(
        system={"services": database},
        workload={"operations": {"add": {"sql": "insert into t values (1)"}}},
        properties=[{"name": "rows", "eventually": {"sql": "select max(id) from t", "expect": 1}}],
    )
    process = run_plan("live", PGSSLMODE="require", PGTARGETSESSIONATTRS="standby")
    assert process.returncode == EXIT_OK, process.stdout
    assert '"kv"' not in Path("results/latest/db1/node.log").read_text()


def run_in_operation(command: list[str]) -> dict[str, Any]:
    return {"workload": {"operations": {"ping": {"get": "/"}, "call": {"run": command}}}}


@pytest.mark.parametrize("driver", DRIVERS)
def test_children_get_only_named_variables_and_the_log_hides_them(driver: str) -> None:
    check_variables_of_children(driver, run_in_operation)


@pytest.mark.parametrize("is_killed", [False, True], ids=["finished", "killed"])
@pytest.mark.parametrize("driver", DRIVERS)
def test_background_processes_end_with_the_run(driver: str, is_killed: bool) -> None:
    check_background_processes_end(driver, is_killed, run_in_operation)


@pytest.mark.needs("hosts: namespaces")
def test_a_run_leaves_no_shared_memory_or_temporary_files(short_tmpdir: Path) -> None:
    check_nothing_is_left("sim", (), is_killed=True, short_tmpdir=short_tmpdir)


@pytest.mark.real
def test_a_trigger_pattern_that_backtracks_ends_the_run() -> None:
    check_backtracking_trigger("sim")


@pytest.mark.skipif(os.geteuid() != 0, reason="only root needs a user namespace")
def test_run_as_non_root_without_namespaces_suggests_user_flag() -> None:
    check_user_flag_is_suggested("sim")


def test_command_file_has_no_secret_during_the_run() -> None:
    check_command_file("sim")


def test_env_file_is_loaded_and_only_secrets_are_redacted() -> None:
    check_env_file("sim")


@pytest.mark.usefixtures("default_plots")
@pytest.mark.real
def test_braces_in_a_variable_reach_every_program_unchanged_and_are_redacted() -> None:
    check_braces_in_variable(
        ["request", "client", "query"],
        workload={
            "operations": {
                "ping": {"get": "/request", "headers": {"K": "${TOKEN}"}},
                "call": {"run": save_command("client")},
            }
        },
        properties=[
            {
                "name": "p",
                "eventually": {"get": "/query", "headers": {"K": "${TOKEN}"}, "expect": "empty"},
            }
        ],
    )


@pytest.mark.parametrize("call_site", ["client", "property"])
@pytest.mark.real
def test_a_signal_stops_a_live_run_during_a_long_command(call_site: str) -> None:
    command, duration = make_long_command()
    plans: dict[str, dict[str, Any]] = {
        "client": {"workload": {"operations": {"call": {"run": command}}}},
        "property": {"properties": [{"name": "p", "always": {"run": command}}]},
    }
    check_signal_stops_command(plans[call_site], duration, signal.SIGTERM)


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize(
    "prefix",
    [
        pytest.param((), id="namespaces", marks=pytest.mark.needs("hosts: namespaces")),
        pytest.param(CONFINED, id="without-namespaces", marks=pytest.mark.real),
    ],
)
def test_programs_share_a_cwd_that_survives_kills_and_leave_the_original_unchanged(
    driver: str, prefix: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    query = [sys.executable, "-c", "print(open('app.db').read())"]
    expected = "mine+job+server+server"
    check_shared_cwd(
        driver,
        prefix,
        tmp_path,
        monkeypatch,
        properties=[
            {
                "name": "commands see the files",
                "eventually": {"run": query, "service": "api", "expect": expected, "settle": "0s"},
            }
        ],
    )
