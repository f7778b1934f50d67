"""Checkpoints of local programs, saved and restored by different processes."""

from __future__ import annotations

import json
import os
import resource
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from weaklink.apps.checkpoints.store import CheckpointStore

pytestmark = [pytest.mark.live, pytest.mark.linux]
needs_namespaces = pytest.mark.needs("network isolation")

# It runs the body of each request as a shell script, if the body starts with the test's token.
APP = """
import http.server, subprocess, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        script = self.rfile.read(int(self.headers["Content-Length"])).decode()
        assert script.startswith(open("token").read())
        self.send_response(200)
        self.end_headers()
        self.wfile.write(subprocess.getoutput(script).encode())

http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""
TOKEN = f"# {os.urandom(16).hex()}\n"
CHARGE = """
import os, sys, urllib.request
request = urllib.request.Request(os.environ["PAY"] + "/charges", b"", {"Key": sys.argv[1]})
print(urllib.request.urlopen(request).read().decode())
"""


class Run:
    def __init__(self, process: subprocess.Popen[str], directory: Path) -> None:
        self.process = process
        self.directory = directory
        self.status = self._read()

    def call(self, *call: str) -> str:
        assert self.status == "started"
        print(json.dumps(call), file=self.process.stdin, flush=True)
        return self._read()

    def shell(self, script: str) -> str:
        return self.call("shell", TOKEN + script)

    def _read(self) -> str:
        assert self.process.stdout
        return str(json.loads(self.process.stdout.readline()))


class Project:
    def __init__(self, root: Path, store: Path) -> None:
        self.path = root / "project"
        self.temporary = root / "tmp"
        self.store = str(store)
        self.isolation = "private"
        self._root = root
        self._run_count = 0
        self.temporary.mkdir()
        (self.path / "replaced").mkdir(parents=True)
        (self.path / "replaced/old").touch()
        (self.path / "deleted").touch()
        (self.path / "app.py").write_text(APP)
        (self.path / "charge.py").write_text(CHARGE)
        (self.path / "token").write_text(TOKEN)
        self.write_plan({})

    def write_plan(self, services: dict[str, Any], **options: Any) -> None:
        app = {"command": [sys.executable, "app.py", "{client}"], "cwd": ".", **options}
        workload = {"operations": {"read": {"get": "/"}}}
        plan = {
            "driver": "live",
            "system": {"services": {"app": app, **services}},
            "workload": workload,
        }
        (self.path / "plan.yaml").write_text(json.dumps(plan))

    @contextmanager
    def start(self, checkpoint: str = "") -> Iterator[Run]:
        self._run_count += 1
        directory = self._root / f"run{self._run_count}"
        directory.mkdir()
        script = Path(__file__).with_name("checkpoint_controller.py")
        with subprocess.Popen(
            [sys.executable, "-P", script, directory, self.store, checkpoint, self.isolation],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            cwd=self.path,
            env={**os.environ, "TMPDIR": str(self.temporary)},
        ) as process:
            yield Run(process, directory)


@pytest.fixture
def project(tmp_path: Path) -> Iterator[Project]:
    with CheckpointStore() as store:
        yield Project(tmp_path, store)


@pytest.mark.parametrize("isolation", [pytest.param("private", marks=needs_namespaces), "shared"])
def test_restored_run_continues_from_the_checkpoint(project: Project, isolation: str) -> None:
    def append(word: str) -> list[str]:
        return ["sh", "-c", f"echo {word} >> $HOME/setup"]

    route = {"text": "charge {unique}", "idempotency_key": "Key"}
    project.isolation = isolation
    project.write_plan(
        {
            "pay": {"stub": {"POST /charges": route}, "tls": True},
            "seed": {"command": append("job"), "oneshot": True},
        },
        environment={"DATA": "{data}", "PAY": "{pay}", "PORT": "{client}"},
        init=append("init"),
        post_start=append("post_start"),
    )
    files = "$DATA/saved $DATA/../saved $HOME/saved replaced/saved"
    describe = f"echo $PWD $DATA $HOME $TMPDIR $PAY $PORT; ls -R; grep . {files} $SSL_CERT_FILE"
    charge = f"{sys.executable} charge.py"
    with project.start() as run:
        assert run.call("save", "start") == "saved"
        run.shell(f"rm -r deleted replaced; mkdir replaced; echo early | tee {files}")
        first_charge = run.shell(f"{charge} a")
        expected = run.shell(describe)
        assert expected.count("early") == 4
        endpoint = run.call("get_endpoint")
        assert run.call("save", "later") == "saved"
        run.shell(f"echo late | tee {files}")
        second_charge = run.shell(f"{charge} b")

    with project.start("later") as run:
        assert run.shell(describe) == expected
        assert run.call("get_endpoint") == endpoint
        assert run.shell("sort $HOME/setup").split() == ["init", "job", "post_start"]
        assert run.shell(f"{charge} c") == second_charge
        assert run.shell(f"{charge} a") == first_charge != second_charge
        assert run.call("list_calls") == "a c a"
        assert not list(run.directory.rglob("saved"))

    assert "POST /" in (run.directory / "app1/node.log").read_text()
    assert (project.path / "deleted").exists()
    assert not list(project.temporary.iterdir())
    assert not list(Path(project.store).rglob("saved"))


@needs_namespaces
def test_concurrent_runs_do_not_share_files(project: Project) -> None:
    project.store = str(project.path / "store")  # The overlay must not hide it.
    os.mkdir(project.store)
    script = "echo {} | tee -a $HOME/file file >/dev/null; cat $HOME/file file | xargs"
    with project.start() as recording:
        recording.shell(script.format("a"))
        assert recording.call("save", "start") == "saved"
        with project.start("start") as first, project.start("start") as second:
            assert first.shell("pwd") == str(project.path)
            assert first.shell(script.format("b")) == "a b a b"
            assert recording.shell(script.format("c")) == "a c a c"
            assert second.shell(script.format("d")) == "a d a d"


@pytest.mark.nightly
def test_concurrent_run_without_namespaces_is_refused(project: Project) -> None:
    project.isolation = "shared"
    with project.start() as recording:
        recording.shell("echo kept > file")
        assert recording.call("save", "start") == "saved"
        with project.start("start") as run:
            assert run.status.startswith("checkpoint-unavailable")
        assert recording.shell("cat file") == "kept"


def test_nodes_continue_if_the_checkpoint_does_not_fit_on_the_disk(project: Project) -> None:
    with project.start() as run:
        run.shell("head -c 2000000 /dev/urandom > large")
        resource.prlimit(run.process.pid, resource.RLIMIT_FSIZE, (10**6, 10**6))
        assert "File too large" in run.call("save", "start")
        assert not Path(project.store, "start").exists()
        assert run.shell("rm large && echo removed") == "removed"
        assert run.call("save", "start") == "saved"


@pytest.mark.nightly
def test_system_with_host_services_has_no_checkpoints(project: Project) -> None:
    project.write_plan({}, host_services=["127.0.0.1:19"])
    with project.start() as run:
        assert "host_services" in run.call("save", "start")


def test_checkpoints_are_private_and_removed_after_sigkill(project: Project) -> None:
    project.store = ""
    with project.start() as run:
        assert run.call("save", "start") == "saved"
        (checkpoint,) = project.temporary.glob("*/start")
        assert checkpoint.parent.stat().st_mode & 0o077 == 0
        run.process.kill()
    deadline = time.monotonic() + 60
    while list(project.temporary.iterdir()):
        assert time.monotonic() < deadline
        time.sleep(0.05)


POSTGRES_COUNTER = """
import asyncio, asyncpg
async def main():
    connection = await asyncpg.connect(url)
    print(await connection.fetchval("insert into t default values returning id"))
asyncio.run(main())
"""
MARIADB_COUNTER = """
import asyncio, asyncmy, urllib.parse
async def main():
    parts = urllib.parse.urlsplit(url)
    connection = await asyncmy.connect(
        host=parts.hostname, port=parts.port, user=parts.username, password=parts.password,
        database=parts.path[1:], autocommit=True)
    await connection.cursor().execute("insert into t values ()")
    print(await connection.cursor().execute("select * from t"))
asyncio.run(main())
"""
MONGODB_COUNTER = """
import pymongo
collection = pymongo.MongoClient(url, w=1).get_database().t
collection.insert_one({})
print(collection.count_documents({}))
"""
REDIS_COUNTER = "import redis; print(redis.from_url(url).incr('n'))"
TABLE = {"setup": ["create table t (id serial primary key)"]}
DATABASES = {
    "postgres": (TABLE, POSTGRES_COUNTER),
    "mariadb": (TABLE, MARIADB_COUNTER),
    "galera": (TABLE, MARIADB_COUNTER),
    "mongodb": ({}, MONGODB_COUNTER),
    "redis": ({"settings": {"save": ""}}, REDIS_COUNTER),
}


@pytest.mark.real
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=pytest.mark.needs(f"system: {name}", "network isolation"))
        for name in DATABASES
    ],
)
def test_database_is_restored_while_the_original_runs(project: Project, name: str) -> None:
    options, counter = DATABASES[name]
    project.write_plan({"db": {name: options}}, environment={"DB": "{db}"})
    (project.path / "count.py").write_text(f"import os\nurl = os.environ['DB']\n{counter}")
    count = f"{sys.executable} count.py"
    with project.start() as recording:
        assert recording.call("save", "start") == "saved"
        assert recording.shell(count) == "1"
        assert recording.call("save", "later") == "saved"
        assert recording.shell(count) == "2"
        with project.start("later") as run:
            assert run.shell(count) == "2"
            assert run.shell("echo $DB") == recording.shell("echo $DB")
