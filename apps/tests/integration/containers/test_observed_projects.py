"""`init` and `sweep` learn what a project's services are by starting them."""

from __future__ import annotations

import pytest
import yaml

from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_UNKNOWN

SERVER = "image: 'python:3.13-alpine', command: python -m http.server 8000"
# The gateway retries, so a lost reply stores an order twice.
APP = """
import asyncio, contextlib, os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen
import asyncpg

async def insert():
    connection = await asyncpg.connect(os.environ["STORE"])
    await connection.execute("insert into orders values (1)")
    await connection.close()

class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if "STORE" in os.environ:
            asyncio.run(insert())
        else:
            for _ in range(2):
                with contextlib.suppress(OSError):
                    urlopen("http://backend:7100/orders", b"")
                    break
        self.send_response(204)
        self.end_headers()

ThreadingHTTPServer(("", 7100), Handler).serve_forever()
"""
SHOP = {
    "app/app.py": APP,
    "app/Dockerfile": 'FROM python:3.13-alpine\nCOPY app.py /\nCMD ["python", "/app.py"]',
    "db/Dockerfile": """
        FROM postgres:17
        RUN echo 'create table orders (n int)' >/docker-entrypoint-initdb.d/a.sql
        CMD PGPORT=6000 POSTGRES_USER=shop POSTGRES_PASSWORD=maple docker-entrypoint.sh postgres
    """,
    "compose.yaml": """
        services:
          gateway: {build: app, ports: ["80:7100"], depends_on: [backend]}
          backend:
            build: app
            depends_on: {db: {condition: service_healthy}}
            environment: {STORE: "postgres://shop:maple@db:6000/shop", A_PASSWORD: "${A_PASSWORD}"}
          db: {build: db, healthcheck: {test: pg_isready -h db -p 6000}}
    """,
    "e2e.py": "import os, urllib.request as r; r.urlopen(os.environ['BASE_URL'], b'')",
    "written.yaml": "system: {compose: compose.yaml}",
}
SWEEP = ("--step=POST /orders", "--effect=lose-reply", "--jobs=1", "--", "python", "e2e.py")


@on_engines(DOCKER, PODMAN, slow=DOCKER)
def test_init_finds_the_job_and_the_open_port_in_one_attempt(engine: EngineSession) -> None:
    services = f"""
      web: {{{SERVER}, ports: ["5678:5678", "8000:8000"]}}
      console: {{image: "python:3.13-alpine", entrypoint: [python, --version]}}
    """
    engine.write_files({"compose.yaml": f"services:{services}"})
    assert engine.run("weaklink", "init", "compose.yaml").returncode == EXIT_OK
    system = yaml.safe_load((engine.directory / "plan.yaml").read_text())["system"]
    assert system["services"] == {"console": {"oneshot": True}, "web": {"port": 8000}}
    assert engine.run("weaklink", "run", "plan.yaml", "--smoke").returncode == EXIT_OK


@on_engines(DOCKER)
def test_init_asks_if_a_database_answers_http_too(engine: EngineSession) -> None:
    service = f"{{{SERVER}, ports: [8000]}}"
    engine.write_files({"compose.yaml": f"services: {{db-server: {service}, studio: {service}}}"})
    result = engine.run("weaklink", "init", "compose.yaml")
    assert result.returncode and "--entry db-server:8000\n  --entry studio:8000" in result.stderr
    assert "to studio" in engine.run("weaklink", "init", "compose.yaml", "--entry", "studio").stdout


@on_engines(DOCKER)
def test_init_waits_for_an_entry_that_looks_idle(engine: EngineSession) -> None:
    services = """
      api: {image: busybox, command: sh -c "sleep 20 && httpd -f"}
      cache: {image: "redis:7", ports: ["6379:6379"]}
    """
    engine.write_files({"compose.yaml": f"services:{services}"})
    assert "to api" in engine.run("weaklink", "init", "compose.yaml", "--entry", "api").stdout


@on_engines(DOCKER)
def test_init_reports_all_failures_or_the_missing_engine(engine: EngineSession) -> None:
    service = "{image: busybox, command: 'false', expose: [80]}"
    engine.write_files({"compose.yaml": f"services: {{a: {service}, b: {service}}}"})
    command = ("weaklink", "init", "compose.yaml")
    assert engine.run(*command).stderr.count("exited with code 1") == 2
    result = engine.run(*command, DOCKER_HOST="unix:///run/none.sock")
    assert "cannot start compose.yaml" in result.stderr
    assert not (engine.directory / "plan.yaml").exists()


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_init_sees_through_a_proxy_and_a_custom_image(engine: EngineSession) -> None:
    engine.write_files(SHOP)
    assert engine.run("weaklink", "init", "compose.yaml").returncode == EXIT_OK
    plan = yaml.safe_load((engine.directory / "plan.yaml").read_text())
    assert plan["system"]["services"] == {
        "backend": {"port": 7100},
        "db": {"port": 6000, "protocol": "postgres", "login": "backend.STORE"},
    }
    assert plan["system"]["variables"] == {"A_PASSWORD": "${A_PASSWORD:-}"}
    assert plan["workload"]["operations"]["root"]["service"] == "gateway"
    assert {fault["targets"] for fault in plan["nemesis"]} == {
        "gateway.one",
        "backend.one",
        "db.one",
    }


@on_engines(DOCKER)
@pytest.mark.parametrize("file", ["compose.yaml", "written.yaml"])
def test_sweep_compares_a_custom_database(engine: EngineSession, file: str) -> None:
    engine.write_files(SHOP)
    result = engine.run("weaklink", "sweep", file, *SWEEP)
    assert result.returncode == EXIT_FAILED and "orders" in result.stdout


@on_engines(DOCKER)
def test_database_that_cannot_be_read_is_a_gap(engine: EngineSession) -> None:
    plan = "system: {compose: compose.yaml, services: {db: {port: none}}}"
    engine.write_files(SHOP | {"written.yaml": plan})
    result = engine.run("weaklink", "sweep", "written.yaml", "--list", *SWEEP)
    assert "possible gap: db answers postgres requests, but its data" in result.stderr


@on_engines(DOCKER)
@pytest.mark.parametrize("options", ["", "--appendonly yes --appendfsync always"])
def test_redis_is_crashed_only_if_it_is_durable(engine: EngineSession, options: str) -> None:
    service = f"{{image: 'redis:7', command: redis-server --requirepass maple {options}}}"
    plan = """
        system: {compose: compose.yaml}
        workload: {operations: {add: {redis: [SADD, tags, "{id=unique}"]}}}
        properties:
          - name: tags stay
            eventually: {redis: [SMEMBERS, tags], expect: {contains_each: "{add.id}"}, within: 2s}
    """
    engine.write_files({"compose.yaml": f"services: {{cache: {service}}}", "plan.yaml": plan})
    result = engine.run("weaklink", "sweep", "plan.yaml", "--list", "--thorough")
    assert ("crash cache" in result.stdout) == bool(options)
    assert ("cache is never crashed" in result.stderr) != bool(options)


@on_engines(DOCKER)
def test_second_numbered_database_is_compared_behind_a_forwarder(engine: EngineSession) -> None:
    services = """
      gateway: {build: app, ports: ["80:7100"]}
      backend: {build: app, environment: {STORE: "postgres://postgres:pw@pool/postgres"}}
      pool: {image: busybox, command: nc -ll -p 5432 -e nc db2 5432, depends_on: [db2]}
      db1: &db
        image: postgres:17
        environment: {POSTGRES_PASSWORD: pw}
        volumes: [./a.sql:/docker-entrypoint-initdb.d/a.sql]
      db2: *db
    """
    files = {"compose.yaml": f"services:{services}", "a.sql": "create table orders (n int)"}
    engine.write_files(SHOP | files)
    result = engine.run(
        "weaklink", "sweep", "compose.yaml", "--set=recovery_time=5s", "--step=SHOW", *SWEEP
    )
    assert result.returncode == EXIT_FAILED and "DOUBLED" in result.stdout
    assert "no-fault-injected" in result.stdout  # Weaklink's own SHOW is no step of the pool.


@on_engines(DOCKER)
def test_failed_command_keeps_the_logs_of_the_services(engine: EngineSession) -> None:
    engine.write_files(SHOP | {"compose.yaml": f"services: {{web: {{{SERVER}, ports: [8000]}}}}"})
    result = engine.run("weaklink", "sweep", "compose.yaml", *SWEEP)
    pattern = result.stderr.partition("The services' logs: ")[2].strip()
    assert any("code 501" in log.read_text() for log in engine.directory.glob(pattern))


CARELESS_APP = """
import http.server, sqlite3, urllib.request

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        for path in ("/data/kept.db", "/usage.db"):
            sqlite3.connect(path).executescript("create table if not exists t (n); delete from t")
            urllib.request.urlopen("http://pay/cards", b"")
        self.send_response(204)
        self.end_headers()

http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()
"""


@on_engines(DOCKER, PODMAN, REMOTE_TCP)
def test_sqlite_outside_a_volume_and_a_repeated_call_are_reported(engine: EngineSession) -> None:
    files = {
        "app/app.py": CARELESS_APP,
        "compose.yaml": "services: {app: {build: app, expose: [80], volumes: [/data]}}",
        "plan.yaml": "system: {compose: compose.yaml, services: {pay: {stub: {POST /cards: {}}}}}",
    }
    engine.write_files(SHOP | files)
    output = engine.run("weaklink", "sweep", "plan.yaml", "--list", "--", "python", "e2e.py").stderr
    assert "writes the SQLite file /usage.db" in output and "file /data/kept.db" not in output
    assert "repeated even without a fault: POST /cards" in output


@on_engines(DOCKER)
@pytest.mark.parametrize("ignored", ["other.*", "pay.*"])
def test_write_to_a_service_without_observed_data_is_reported(
    engine: EngineSession, ignored: str
) -> None:
    services = """
      app: {build: app, ports: [80], volumes: [/data]}
      pay: {image: "python:3.13-alpine", command: python /pay.py, volumes: [./pay.py:/pay.py]}
    """
    files = {
        "app/app.py": CARELESS_APP.replace("delete from t", "insert into t values (1)"),
        "pay.py": CARELESS_APP.replace('"/data/kept.db", "/usage.db"', ""),
        "compose.yaml": f"services:{services}",
    }
    engine.write_files(SHOP | files)
    options = ("--list", f"--ignore={ignored}", "--", "python", "e2e.py")
    output = engine.run("weaklink", "sweep", "compose.yaml", *options).stderr
    assert "POST / normally: +1 " in output
    assert ("pay receives POST /cards, but its data" in output) != (ignored == "pay.*")


HIDDEN_WORK_APP = """
import contextlib, functools, http.server, os, smtplib, sqlite3, urllib.request

load_flags = functools.cache(lambda: urllib.request.urlopen("http://flags:8000").read())

class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        db = sqlite3.connect("/data/db")
        db.executescript("create table if not exists t (n); insert into t values (1)")
        open("/data/invoice.pdf", "ab").write(load_flags())
        with contextlib.suppress(OSError):
            smtplib.SMTP(os.environ["EMAIL_HOST"])
        self.send_response(204)
        self.end_headers()

http.server.ThreadingHTTPServer(("", 80), Handler).serve_forever()
"""


@on_engines(DOCKER, REMOTE_TCP)
def test_work_that_gets_no_fault_or_no_comparison_is_reported(engine: EngineSession) -> None:
    services = f"""
      app: {{build: app, ports: [80], volumes: [/data], environment: [EMAIL_HOST=smtp.acme.test]}}
      flags: {{{SERVER}}}
      cron: {{{SERVER}}}
      omnibus: {{build: omnibus}}
    """
    files = {"app/app.py": HIDDEN_WORK_APP, "compose.yaml": f"services:{services}"}
    files["omnibus/Dockerfile"] = "FROM redis:7\nCMD redis-server --bind 127.0.0.1 & httpd -f"
    engine.write_files(SHOP | files)
    sweep = ("weaklink", "sweep", "compose.yaml", "--list")
    scenario = ("--", "python", "e2e.py")
    output = engine.run(*sweep, *scenario).stderr
    untested = ("work in cron", "not compared: invoice.pdf", "omnibus1 also runs redis-server")
    for text in untested:
        assert text in output
    assert "hosts: [email-host.example], stub: smtp" in output
    ignored = (f"--ignore={pattern}" for pattern in ("cron.*", "omnibus.*", "app.volume-files"))
    output = engine.run(*sweep, *ignored, *scenario).stderr
    for text in untested:
        assert text not in output
    assert output.count("possible gap") == 1


@on_engines(DOCKER)
def test_outside_call_that_only_a_fault_causes_is_a_gap(engine: EngineSession) -> None:
    app = APP.replace('backend:7100/orders"', '" + ("backend:7100/orders", "spare.example")[_]')
    engine.write_files(SHOP | {"app/app.py": app})
    result = engine.run("weaklink", "sweep", "compose.yaml", "--set=settle=1s", *SWEEP)
    assert result.returncode == EXIT_UNKNOWN and "hosts: [spare.example]" in result.stdout
