"""A run does not see the user's environment, damage the user's files or leave anything behind."""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.builders.programs import REGISTER_CLIENT
from weaklink.harness.base.exit_codes import EXIT_ERROR, EXIT_INTERRUPTED, EXIT_OK, EXIT_USAGE
from weaklink.harness.drivers.live.processes import shared_memory
from weaklink.harness.drivers.live.processes.scratch_directory import ScratchDirectory

WEAKLINK_WITH_PLOTS = (sys.executable, "-m", "weaklink.harness.cli.main")
# Plotting a live run takes more CPU time than the run itself.
WEAKLINK = (
    sys.executable,
    "-c",
    "from weaklink.harness.report import run_report; run_report._plot_whole_run = lambda *_: []\n"
    "from weaklink.harness.cli.main import main; raise SystemExit(main())",
)
SECRET = "invented-key-4711"

# An HTTP server of empty registers, which first runs the code in its second argument.
SERVER_SOURCE = """
import os, sys
from http.server import BaseHTTPRequestHandler, HTTPServer
exec(bytes.fromhex(sys.argv[2]))
class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def do_GET(self):
        self.send_response(200); self.send_header("Content-Length", 4); self.end_headers()
        self.wfile.write(b"null")
class Server(HTTPServer):
    def handle_error(self, *details):
        if not isinstance(sys.exception(), ConnectionError):  # A client may stop at any time.
            super().handle_error(*details)
Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
# A client of empty registers, which first runs the command in its arguments.
CLIENT_SOURCE = """
import json, subprocess, sys
subprocess.run(sys.argv[1:], stdin=subprocess.DEVNULL, close_fds=False)  # As a shell would.
for line in sys.stdin:
    print(json.dumps(dict(id=json.loads(line)["id"], type="ok")), flush=True)
"""
# Returns the arguments of `write_plan` with which the clients run a command.
ClientCommand = Callable[[list[str]], dict[str, Any]]
# Writes its environment to the file in its first argument.
DUMP_ENV_SOURCE = "import json, os, sys; json.dump(dict(os.environ), open(sys.argv[1], 'w'))"
# Leaves a process with a new session, an empty environment, and none of its parent's files.
SPAWN_DAEMON_SOURCE = """
import subprocess, sys
streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.DEVNULL)
subprocess.Popen(["sleep", sys.argv[1]], start_new_session=True, env={}, **streams)
"""
# Runs a command with unshare(2) forbidden, as in a default Docker container.
WITHOUT_NAMESPACES = """
import ctypes, os, platform, struct, sys
libc, unshare = ctypes.CDLL(None), {"x86_64": 272, "aarch64": 97}[platform.machine()]
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, unshare), (6, 0, 0, 0x50001), (6, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
libc.prctl(38, 1, 0, 0, 0)
assert not libc.prctl(22, 2, struct.pack("HxxxxxxP", len(steps), ctypes.addressof(code)), 0, 0)
os.execv(sys.argv[1], sys.argv[1:])
"""
CONFINED = (sys.executable, "-c", WITHOUT_NAMESPACES)
LEAK_SHM_SOURCE = """
import ctypes, mmap
shared = open("/dev/shm/{name}", "w+b"); shared.truncate(4096)
mapping = mmap.mmap(shared.fileno(), 0)
libc = ctypes.CDLL(None)
libc.shmat(libc.shmget({key}, 4096, 0o1600), None, 0)
open(os.environ["TMPDIR"] + "/litter", "w").close()
print("leaked", flush=True)
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "server.py").write_text(SERVER_SOURCE)
    (tmp_path / "dump.py").write_text(DUMP_ENV_SOURCE)
    monkeypatch.chdir(tmp_path)


def write_plan(
    setup: str = "",
    service: dict[str, Any] | None = None,
    others: Any = None,
    client: Any = REGISTER_CLIENT,
    **plan: Any,
) -> None:
    command = [sys.executable, "server.py", "{client}", f"{setup.encode().hex()} "]
    api = {"command": command, "client": client, **(service or {})}
    plan = {
        "system": {"services": {"api": api, **(others or {})}},
        "workload": "load",  # It only reads.
        "thresholds": {"min_ok_ops": 0, "min_ok_ops_during_faults": 0, "reads_per_node": 0},
        "time_limit": "1s",
        "recovery_time": "0s",
        **plan,
    }
    Path("plan.yaml").write_text(yaml.safe_dump(plan))


def run_in_client(command: list[str]) -> dict[str, Any]:
    argv = [sys.executable, "-c", CLIENT_SOURCE, *command]
    return {"client": {"command": argv, "operations": ["read", "write"]}}


def run_plan(
    driver: str,
    *options: str,
    prefix: tuple[str, ...] = (),
    program: tuple[str, ...] = WEAKLINK,
    **variables: str,
) -> subprocess.CompletedProcess[str]:
    command = [*prefix, *program, "run", "plan.yaml", "--driver", driver, *options]
    process = subprocess.run(
        command, env={**os.environ, **variables}, capture_output=True, text=True
    )
    assert "deprecated" not in process.stderr, process.stderr
    return process


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def check_variables_of_children(driver: str, call: ClientCommand) -> None:
    # Simulated programs can write only to the run directory, which `current` links to.
    def dump_command(name: str) -> list[str]:
        cwd = Path.cwd()
        return [sys.executable, f"{cwd}/dump.py", f"{cwd}/results/current/{name}.env"]

    write_plan(
        f"import runpy; sys.argv.insert(1, {dump_command('node')[2]!r}); "
        f"runpy.run_path({dump_command('node')[1]!r}); del sys.argv[1]",
        {"environment": {"NAMED": "1"}},
        {"migrate": {"command": [*dump_command("job"), "${PASSWORD}"], "oneshot": True}},
        **call(dump_command("client")),
        nemesis=[{"fault": "exec", "command": dump_command("fault"), "at": "100ms"}],
        concurrency=1,
        rate=20,
    )

    process = run_plan(driver, "-v", DATABASE_URL=SECRET, PASSWORD="invented-password")

    environments = {
        name: json.loads(Path(f"results/current/{name}.env").read_text())
        for name in ("node", "job", "client", "fault")
    }
    for name, environment in environments.items():
        assert not {"DATABASE_URL", "PASSWORD"} & environment.keys(), name
        assert environment["HOME"] == environment["TMPDIR"], name
        assert not Path(environment["HOME"]).exists(), name
    assert environments["node"]["NAMED"] == "1"
    for logged in ("server.py", "job.env", "client.env", "fault.env", "${PASSWORD}"):
        assert logged in process.stderr
    assert "invented-password" not in process.stderr


def test_children_get_only_named_variables_and_the_log_hides_them() -> None:
    check_variables_of_children("live", run_in_client)


@pytest.fixture
def short_tmpdir() -> Iterator[Path]:
    """A directory whose path is short enough for the simulator's socket."""
    with ScratchDirectory("t", "/tmp") as path:
        yield path


def check_nothing_is_left(
    driver: str, prefix: tuple[str, ...], is_killed: bool, short_tmpdir: Path
) -> None:
    name = f"weaklink-test-{uuid.uuid4().hex}"
    key = uuid.uuid4().int % 2**30 + 1
    write_plan(LEAK_SHM_SOURCE.format(name=name, key=key), time_limit="1h" if is_killed else "1s")
    log = Path("results/current/api1/node.log")

    def leftovers() -> list[object]:
        rows = [row.split() for row in Path("/proc/sysvipc/shm").read_text().splitlines()]
        segments = [row[1] for row in rows if row[0] == str(key)]
        return [*segments, *Path("/dev/shm").glob(name), *short_tmpdir.iterdir()]

    command = [*prefix, *WEAKLINK_WITH_PLOTS, "run", "plan.yaml", "--driver", driver]
    with subprocess.Popen(command, env={**os.environ, "TMPDIR": str(short_tmpdir)}) as controller:
        try:
            wait_until(lambda: log.exists() and "leaked" in log.read_text())
            if not is_killed:
                assert controller.wait() == EXIT_OK
            controller.kill()
            wait_until(lambda: not leftovers())
        finally:
            controller.kill()
            Path("/dev/shm", name).unlink(missing_ok=True)
            shared_memory.remove_segments([f"sysv:{segment}" for segment in leftovers()])


@pytest.mark.parametrize(
    ("prefix", "is_killed"),
    [((), True), (CONFINED, True), (CONFINED, False)],
    ids=["killed", "killed-without-namespaces", "without-namespaces"],
)
def test_a_run_leaves_no_shared_memory_or_temporary_files(
    prefix: tuple[str, ...], is_killed: bool, short_tmpdir: Path
) -> None:
    check_nothing_is_left("live", prefix, is_killed, short_tmpdir)


def test_shared_memory_that_existed_before_the_run_is_kept() -> None:
    user_file = Path("/dev/shm", f"weaklink-test-{uuid.uuid4().hex}")
    user_file.write_bytes(b"mine")
    try:
        write_plan(f"import mmap; mapping = mmap.mmap(os.open('{user_file}', os.O_RDWR), 0)")
        assert run_plan("live", prefix=CONFINED).returncode == EXIT_OK
        assert user_file.read_bytes() == b"mine"
    finally:
        user_file.unlink(missing_ok=True)


@pytest.mark.parametrize(("environment", "link"), [({"DATA": "{data}"}, "conf"), ({}, "data/conf")])
def test_plan_files_cannot_replace_a_file_outside_the_node_directory(
    environment: dict[str, str], link: str
) -> None:
    Path("mine.conf").write_text("mine")
    write_plan(service={"files": {"../../../../mine.conf": "x"}})
    assert run_plan("live").returncode == EXIT_USAGE

    # Validation cannot see a link that the node or an earlier incarnation has made.
    write_plan(
        f"os.rename('conf', 'old'); os.symlink({str(Path.cwd())!r}, 'conf')",
        {"files": {"conf/mine.conf": "x"}, "environment": environment},
        nemesis=[{"fault": "kill", "at": "100ms", "duration": "100ms"}],
    )
    assert run_plan("live").returncode != EXIT_OK
    assert Path("results/latest/api1", link).is_symlink()
    assert Path("mine.conf").read_text() == "mine"


def check_backtracking_trigger(driver: str) -> None:
    write_plan(
        "Handler = BaseHTTPRequestHandler; "
        "Handler.log_request = lambda *_: print('a' * 200 + '!', flush=True)",
        nemesis=[{"fault": "kill", "trigger": {"logs": "^(a|aa)+$"}, "duration": "1s"}],
        time_limit="1h",
    )
    process = run_plan(driver)
    assert process.returncode == EXIT_USAGE and "^(a|aa)+$" in process.stderr, process.stdout


def test_a_trigger_pattern_that_backtracks_ends_the_run() -> None:
    check_backtracking_trigger("live")


def check_user_flag_is_suggested(
    driver: str,
) -> None:
    write_plan(service={"run_as_non_root": True})
    process = run_plan(driver, prefix=CONFINED)
    assert process.returncode == EXIT_ERROR and "--user" in process.stdout


@pytest.mark.skipif(os.geteuid() != 0, reason="only root needs a user namespace")
def test_run_as_non_root_without_namespaces_suggests_user_flag() -> None:
    check_user_flag_is_suggested("live")


def find_sleep_pids(duration: str) -> list[int]:
    """Return the pids of the processes `sleep DURATION`."""
    pids = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError), open(f"/proc/{pid}/cmdline", "rb", buffering=0) as cmdline:
            if cmdline.read() == f"sleep\0{duration}\0".encode():
                pids.append(int(pid))
    return pids


def check_background_processes_end(
    driver: str, is_killed: bool, call: ClientCommand, prefix: tuple[str, ...] = ()
) -> None:
    duration = f"600.{uuid.uuid4().int % 10**9}"

    def daemon(name: str) -> list[str]:
        start = shlex.join([sys.executable, "-c", SPAWN_DAEMON_SOURCE, duration])
        return ["sh", "-c", f"{start}; touch {Path.cwd()}/results/current/{name}.started"]

    write_plan(
        f"import subprocess; subprocess.run({daemon('node')})",
        {"post_start": daemon("post_start")},
        {
            "migrate": {
                "command": [sys.executable, "-c", SPAWN_DAEMON_SOURCE, duration],
                "oneshot": True,
            }
        },
        **call(daemon("client")),
        nemesis=[{"fault": "exec", "command": daemon("fault"), "at": "100ms"}],
        time_limit="1h" if is_killed else "2s",
        concurrency=1,
        rate=10,
    )
    command = [*prefix, *WEAKLINK, "run", "plan.yaml", "--driver", driver]
    with subprocess.Popen(command) as controller:
        try:
            wait_until(lambda: len(list(Path("results/current").glob("*.started"))) == 4)
            if is_killed:
                wait_until(lambda: len(find_sleep_pids(duration)) >= 4)
                controller.kill()
                wait_until(lambda: not find_sleep_pids(duration))
            else:
                controller.wait()
                assert not find_sleep_pids(duration)
        finally:
            controller.kill()
            for pid in find_sleep_pids(duration):
                os.kill(pid, signal.SIGKILL)


@pytest.mark.parametrize(
    ("prefix", "is_killed"),
    [((), False), ((), True), (CONFINED, True)],
    ids=["finished", "killed", "killed-without-namespaces"],
)
def test_background_processes_end_with_the_run(prefix: tuple[str, ...], is_killed: bool) -> None:
    check_background_processes_end("live", is_killed, run_in_client, prefix)


def check_command_file(driver: str) -> None:
    server = [sys.executable, "server.py", "{client}", "20", "--key=${KEY}"]
    write_plan(service={"command": server}, time_limit="1h")
    recorded = Path("results/current/api1/command")
    command = [*WEAKLINK, "run", "plan.yaml", "--driver", driver]
    with subprocess.Popen(command, env={**os.environ, "KEY": SECRET}) as controller:
        try:
            wait_until(lambda: recorded.exists() and recorded.read_text())
        finally:
            controller.kill()
    assert recorded.read_text().endswith("'--key=${KEY}'")


def test_command_file_has_no_secret_during_the_run() -> None:
    check_command_file("live")


def save_command(name: str) -> list[str]:
    return ["sh", "-c", f'printf %s "$0" > {Path.cwd()}/{name}.seen', "${TOKEN}"]


def check_braces_in_variable(client_sites: list[str], **plan: Any) -> None:
    value = "ab{node}{Sekr3t}{{x}}{1..5}{a|b}{order.id}{each_peer}cd"

    write_plan(
        f"see = lambda name, text: open('{Path.cwd()}/' + name + '.seen', 'w').write(text)\n"
        "see('environment', os.environ['K']); see('file', open('conf').read())\n"
        "see('default', os.environ['D']); print(os.environ['K'], flush=True)\n"
        "BaseHTTPRequestHandler.log_request = "
        "lambda it, *_: it.path != '/' and see(it.path[1:], it.headers['K'])",
        {
            "environment": {"K": "${TOKEN}", "D": "${UNSET:-{node}}/${SET:-{node}}"},
            "files": {"conf": "${TOKEN}"},
            "post_start": save_command("post_start"),
        },
        **plan,
        nemesis=[{"fault": "exec", "command": save_command("fault"), "at": "100ms"}],
        time_limit="2s",
        concurrency=1,
        rate=20,
    )

    process = run_plan("live", "-v", program=WEAKLINK_WITH_PLOTS, TOKEN=value, SET="set")

    seen = {path.stem: path.read_text() for path in Path().glob("*.seen")}
    call_sites = ("environment", "file", "post_start", "fault", *client_sites)
    assert seen == {**dict.fromkeys(call_sites, value), "default": "api1/set"}, process.stderr
    saved = [path.read_bytes() for path in Path("results").rglob("*") if path.is_file()]
    assert not any(
        b"Sekr3t" in content
        for content in (*saved, process.stdout.encode(), process.stderr.encode())
    )


@pytest.mark.usefixtures("default_plots")
def test_braces_in_a_variable_reach_every_program_unchanged_and_are_redacted() -> None:
    request = {"get": "/request", "headers": {"K": "${TOKEN}"}}
    check_braces_in_variable(["request"], client={"http": {"read": request, "write": request}})


def check_signal_stops_command(plan: dict[str, Any], duration: str, signum: int) -> None:
    write_plan(time_limit="1h", concurrency=1, **plan)
    with subprocess.Popen(
        [*WEAKLINK, "run", "plan.yaml", "--driver", "live"],
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    ) as controller:
        try:
            wait_until(lambda: len(find_sleep_pids(duration)) >= 2 or controller.poll() is not None)
            controller.send_signal(signum)
            assert controller.wait(60) == EXIT_INTERRUPTED
            assert not find_sleep_pids(duration)
        finally:
            controller.kill()
            for pid in find_sleep_pids(duration):
                os.kill(pid, signal.SIGKILL)


def make_long_command() -> tuple[list[str], str]:
    """Return a command that sleeps in two processes, and the duration that identifies them."""
    duration = f"600.{uuid.uuid4().int % 10**9}"
    # The daemon keeps the command's output open after the command has been killed.
    command = ["sh", "-c", f"setsid sleep {duration} & sleep {duration}"]
    return command, duration


@pytest.mark.parametrize(
    ("call_site", "signum"),
    [
        ("fault", signal.SIGINT),
        ("fault", signal.SIGHUP),
        ("post_start", signal.SIGTERM),
        ("oneshot", signal.SIGTERM),
    ],
)
def test_a_signal_stops_a_live_run_during_a_long_command(call_site: str, signum: int) -> None:
    command, duration = make_long_command()
    plans: dict[str, dict[str, Any]] = {
        "fault": {"nemesis": [{"fault": "exec", "command": command, "at": "0s", "timeout": "1h"}]},
        "post_start": {"service": {"post_start": command, "startup_timeout": "1h"}},
        "oneshot": {"others": {"job": {"command": command, "oneshot": True}}},
    }
    check_signal_stops_command(plans[call_site], duration, signum)


def test_parallel_runs_are_saved_and_redacted_before_sighup_ends_the_command() -> None:
    setup = "print(os.environ['K'], flush=True)"
    write_plan(setup, {"environment": {"K": "${KEY}"}}, time_limit="1h")
    Path("other.yaml").write_text(Path("plan.yaml").read_text())

    def logs() -> list[str]:
        return [path.read_text().strip() for path in Path("results").glob("*/2*/api1/node.log")]

    with subprocess.Popen(
        [*WEAKLINK, "run", "plan.yaml", "other.yaml", "--driver", "live", "--jobs", "2"],
        env={**os.environ, "KEY": SECRET},
        start_new_session=True,
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    ) as controller:
        try:
            wait_until(lambda: logs() == [SECRET] * 2)
            os.killpg(controller.pid, signal.SIGHUP)
            assert controller.wait(60) == EXIT_INTERRUPTED
            assert logs() == ["${KEY}"] * 2
        finally:
            controller.kill()


# Changes files in every way that `cwd` must contain, and logs what it found.
CHANGE_FILES_SOURCE = """
import helper
print("found", open("app.db").read(), open("linked/file").read(), open("app.conf").read())
for name in ("app.db", "linked/file", "link.db", "node_modules/package/cache"):
    open(name, "a").write("+server")
open("dangling", "w").close()
if os.path.exists("obsolete"): os.remove("obsolete")
for name in os.environ.get("OVERLAID", "").split(): open(name, "w").close()
"""


def read_tree(root: Path) -> dict[Path, bytes | None]:
    paths = (path for path in root.rglob("*") if "results" not in path.relative_to(root).parts)
    return {path: path.read_bytes() if path.is_file() else None for path in paths}


def check_shared_cwd(
    driver: str,
    prefix: tuple[str, ...],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    **plan: Any,
) -> None:
    app = tmp_path / "project" / "app"
    files = {
        app / "server.py": SERVER_SOURCE,
        app / "helper.py": "",
        app / "app.db": "mine",
        app / "obsolete": "",
        app / "node_modules/package/cache": "",
        app / ".venv/pyvenv.cfg": "",
        tmp_path / "uploads/file": "upload",
        tmp_path / "databases/dev.db": "mine",
    }
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    (app / "linked").symlink_to("../../uploads")
    (app / "link.db").symlink_to(tmp_path / "databases/dev.db")
    (app / "dangling").symlink_to(tmp_path / "databases/new.db")
    monkeypatch.chdir(app.parent)
    overlaid = "" if prefix else f"{app}/absolute ../sibling .venv/new"
    service = {"cwd": "app", "files": {"app.conf": "conf"}, "environment": {"OVERLAID": overlaid}}
    migration = [sys.executable, "-c", "open('app.db', 'a').write('+job')"]
    write_plan(
        CHANGE_FILES_SOURCE,
        {**service, "depends_on": "migrate"},
        {"migrate": {"command": migration, "cwd": "app", "oneshot": True}},
        nemesis=[{"fault": "kill", "at": "200ms", "duration": "100ms"}],
        **plan,
    )
    before = read_tree(tmp_path)

    process = run_plan(driver, prefix=prefix, PYTHONDONTWRITEBYTECODE="")

    assert process.returncode == EXIT_OK, process.stdout + process.stderr
    assert Path("results/latest/api1/node.log").read_text().splitlines() == [
        "found mine+job upload conf",
        "found mine+job+server upload+server conf",
    ]
    assert read_tree(tmp_path) == before
    assert ("ran in a copy" in " ".join(process.stdout.split())) == bool(prefix)


@pytest.mark.parametrize(
    "prefix",
    [
        pytest.param((), id="namespaces", marks=pytest.mark.needs("hosts: namespaces")),
        pytest.param(CONFINED, id="without-namespaces"),
    ],
)
def test_programs_share_a_cwd_that_survives_kills_and_leave_the_original_unchanged(
    prefix: tuple[str, ...], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_shared_cwd("live", prefix, tmp_path, monkeypatch)


def check_env_file(driver: str) -> None:
    Path("app.env").write_text(
        f"API_TOKEN={SECRET}\nMODE='{{node}} ${{HOME}}'\nLEAK=${{OTHER}}\nDB=/var/dev.db\n"
    )
    names = "API_TOKEN", "MODE", "LEAK", "DB", "BUG", "PIN"
    environment = {"DB": "mine.db", "BUG": "${BUG}", "PIN": "${PIN}"}
    write_plan(
        f"print(*map(os.environ.get, {names}), sep='|')",
        {"env_file": "app.env", "environment": environment},
        secrets=["PIN"],
    )
    process = run_plan(driver, BUG="lose-writes", PIN="declared-value", OTHER="from-the-shell")
    assert read_node_log() == "${API_TOKEN}|{node} ${HOME}||mine.db|lose-writes|${PIN}\n"
    assert 'BUG=lose-writes PIN="${PIN?}" weaklink run' in process.stdout

    def run_command(*args: str) -> int:
        variables = {**os.environ, "PIN": "declared-value"}
        return subprocess.run([*WEAKLINK, *args, "results/latest"], env=variables).returncode

    assert run_command("replay") == EXIT_OK
    assert "|lose-writes|" in read_node_log()
    Path("app.env").unlink()
    assert run_command("check") == EXIT_OK


@pytest.mark.real
def test_env_file_is_loaded_and_only_secrets_are_redacted() -> None:
    check_env_file("live")


def read_node_log() -> str:
    return Path("results/latest/api1/node.log").read_text()
