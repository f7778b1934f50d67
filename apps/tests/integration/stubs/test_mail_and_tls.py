"""Whole runs with SMTP stubs, stubs with TLS, and services that serve HTTPS."""

from __future__ import annotations

import json
import shutil
import smtplib
import ssl
import sys
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import httpx
import pytest
import trustme
import yaml

import weaklink
from apps.tests.support.container_engines import DOCKER_GROUP, REMOTE_TCP, EngineSession, on_engines
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.build import build
from weaklink.harness.results.run_result import RunResult
from weaklink.harness.run.options import RunOptions
from weaklink.harness.run.run_plan import run_plan

pytestmark = pytest.mark.usefixtures("skip_plots")

NOTIFIER = Path(__file__).with_name("notifier.py")
DRIVERS = ["sim", pytest.param("live", marks=pytest.mark.real)]
STUBS: dict[str, dict[str, Any]] = {
    "smtp": {"stub": "smtp"},
    "smtps": {"stub": "smtp", "tls": True},
    "starttls": {"stub": "smtp", "tls": "starttls"},
    "https": {"stub": {"POST /send": {}, "GET /": {}}, "tls": True},
}
SENT_ONCE = {
    "applied": "mail",
    "value_path": "[*].json.to[]",
    "expect": {"contains_each": "{order.email}"},
    "settle": "1s",
    "within": "3s",
}
ORDER = {"post": "/orders", "json": {"email": "user{unique}@example.com"}}
CHECKS = {
    "workload": {"operations": {"order": ORDER}},
    "properties": [{"name": "sent once", "eventually": SENT_ONCE}],
    "concurrency": 1,
    "rate": 4,
    "time_limit": "3s",
}


def make_services(stub: str, attempts: int = 1) -> dict[str, Any]:
    command = [sys.executable, str(NOTIFIER), "{client}", "{mail}", attempts]
    return {"mail": STUBS[stub], "api": {"command": command}}


def write_plan(directory: Path, services: dict[str, Any], driver: str = "sim", **keys: Any) -> Path:
    plan = {"system": {"services": services}, "driver": driver, "seed": 1, **CHECKS, **keys}
    (directory / "plan.yaml").write_text(yaml.safe_dump(plan))
    return directory / "plan.yaml"


def run(plan: Path) -> RunResult:
    return run_plan(build.load_built_plan(plan), RunOptions(results_dir=plan.parent / "results"))


def read_results(directory: Path, pattern: str = "*") -> bytes:
    return b"".join(
        path.read_bytes() for path in (directory / "results").rglob(pattern) if path.is_file()
    )


def lose_reply(stub: str) -> dict[str, Any]:
    request = "POST /send" if stub == "https" else "end of DATA"
    step = {"sender": "api", "receiver": "mail", "request": request}
    return {"fault": "step", **step, "effect": "lose-reply", "duration": "200ms"}


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("stub", STUBS)
def test_calls_are_recorded_without_secrets(tmp_path: Path, stub: str, driver: str) -> None:
    result = run(write_plan(tmp_path, make_services(stub), driver))

    assert result.exit_code == 0, result
    assert (b"upgraded" in read_results(tmp_path, "node.log")) == (stub == "starttls")
    assert b"PRIVATE KEY" not in read_results(tmp_path)
    assert b"invented-password" not in read_results(tmp_path)


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("stub", ["smtps", "starttls", "https"])
def test_step_fault_applies_inside_tls(tmp_path: Path, stub: str, driver: str) -> None:
    result = run(write_plan(tmp_path, make_services(stub, 2), driver, nemesis=lose_reply(stub)))

    assert result.exit_code == 1, result
    assert read_results(tmp_path, "node.log").count(b"cannot notify") == 1


@pytest.mark.parametrize("driver", DRIVERS)
@pytest.mark.parametrize("effect", ["repeat", "repeat-concurrently"])
def test_request_is_repeated_inside_tls(tmp_path: Path, effect: str, driver: str) -> None:
    nemesis = lose_reply("https") | {"effect": effect, "duration": "3s"}
    result = run(write_plan(tmp_path, make_services("https"), driver, nemesis=nemesis))

    assert result.exit_code == 1, result
    assert b"cannot notify" not in read_results(tmp_path, "node.log")


@pytest.mark.parametrize("nemesis", [[], lose_reply("https")], ids=["direct", "intercepted"])
def test_simulation_with_tls_is_deterministic(tmp_path: Path, nemesis: Any) -> None:
    plan = write_plan(tmp_path, make_services("https"), nemesis=nemesis)

    assert run(plan).metrics["trace_hash"] == run(plan).metrics["trace_hash"]


def test_https_url_implies_tls(tmp_path: Path) -> None:
    services = make_services("https") | {"mail": {"stub": STUBS["https"]["stub"]}}
    services["api"]["command"][3] = "https://{mail_host}:{mail_port}"

    assert run(write_plan(tmp_path, services)).exit_code == 0


@pytest.mark.usefixtures("in_process_runs")
def test_sweep_finds_mail_that_is_sent_twice(tmp_path: Path) -> None:
    plan = write_plan(tmp_path, make_services("smtp", attempts=2))

    result = weaklink.sweep(plan, jobs=1, fail_fast=True, results_dir=tmp_path / "results")

    failed = [str(case) for case in result.cases if case.status == "failed"]
    assert failed and all("end of DATA" in case for case in failed), result.summary


def test_cluster_shows_mails(tmp_path: Path) -> None:
    with weaklink.start(write_plan(tmp_path, make_services("smtp"))) as cluster:
        with smtplib.SMTP(urlsplit(cluster.url("mail")).netloc) as smtp:
            smtp.sendmail("a@example.com", "b@example.com", "Subject: Hello\n\n.text")
        (call,) = cluster.stub("mail").calls

    assert (call.json["subject"], call.text) == ("Hello", ".text")


GO_CLIENT = """package main
import ("net/http"; "os")
func main() { if _, err := http.Get(os.Args[1]); err != nil { panic(err) } }
"""
JAVA_CLIENT = """class Get { public static void main(String[] arguments) throws Exception {
    java.net.URI.create(arguments[0]).toURL().openStream().close();
} }
"""
CLIENTS = {
    "requests": [sys.executable, "-c", "import requests; requests.get('{mail}')"],
    "httpx": [sys.executable, "-c", "import httpx; httpx.get('{mail}')"],
    "curl": ["curl", "--fail", "{mail}"],
    "placeholder": ["curl", "--cacert", "{ca_file}", "https://localhost:{mail_port}"],
    "node": ["node", "-e", "fetch('{mail}')"],
    "go": ["go", "run", "get.go", "{mail}"],
    "java": ["java", "Get.java", "{mail}"],
}


@pytest.mark.real
@pytest.mark.parametrize("client", CLIENTS)
def test_nodes_trust_the_stub_but_the_machine_does_not(tmp_path: Path, client: str) -> None:
    if not shutil.which(CLIENTS[client][0]):
        pytest.skip(f"needs {CLIENTS[client][0]}")
    files = {"get.go": GO_CLIENT, "Get.java": JAVA_CLIENT}
    job = {"command": CLIENTS[client], "files": files, "oneshot": True, "startup_timeout": "3m"}

    with weaklink.start(
        write_plan(tmp_path, make_services("https") | {"job": job}, "live")
    ) as cluster:
        with pytest.raises(httpx.ConnectError, match="CERTIFICATE_VERIFY_FAILED"):
            httpx.get(cluster.url("mail"))
        assert len(cluster.stub("mail").applied) == 1


def make_https_services(directory: Path, issuer: trustme.CA, named: trustme.CA) -> dict[str, Any]:
    key = str(directory / "key.pem")
    certificate = str(directory / "ca.pem")
    issuer.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(key)
    named.cert_pem.write_to_path(certificate)
    services = make_services("smtp")
    services["api"]["command"].append(key)
    url = "https://{address}:{client}"
    services["api"] |= {"url": url, "certificate": certificate, "healthcheck": {"get": "/"}}
    return services


@pytest.mark.parametrize("driver", DRIVERS)
def test_http_fault_applies_to_https_service(tmp_path: Path, driver: str) -> None:
    services = make_https_services(tmp_path, authority := trustme.CA(), authority)
    fault = {"fault": "http", "targets": "api", "status": 503, "at": "500ms", "duration": "2s"}

    result = run(write_plan(tmp_path, services, driver, nemesis=fault))

    assert result.exit_code == 0, result  # A fault without effect would make it unknown.


def test_service_with_another_certificate_is_not_ready(tmp_path: Path) -> None:
    services = make_https_services(tmp_path, trustme.CA(), trustme.CA())
    services["api"]["startup_timeout"] = "1s"

    with pytest.raises(InfrastructureError, match="CERTIFICATE_VERIFY_FAILED"):
        run(write_plan(tmp_path, services))


def test_other_clients_see_the_certificate_of_the_service(tmp_path: Path) -> None:
    services = make_https_services(tmp_path, authority := trustme.CA(), authority)
    trust = ssl.create_default_context(cafile=tmp_path / "ca.pem")

    with weaklink.start(write_plan(tmp_path, services)) as cluster:
        assert httpx.get(cluster.url("api"), verify=trust).status_code == 200


@on_engines(DOCKER_GROUP, REMOTE_TCP)
@pytest.mark.parametrize(
    ("stub", "url"), [("https", "https://mail"), ("starttls", "smtp://mail:587")]
)
def test_containers_trust_the_stub(engine: EngineSession, stub: str, url: str) -> None:
    api = {
        "image": "python:3.13-alpine",
        "command": f"python /notifier.py 8000 {url} 2",
        "volumes": ["./notifier.py:/notifier.py:ro"],
        "expose": [8000],
    }
    system = {"compose": "compose.yaml", "services": {"mail": STUBS[stub]}}
    engine.write_files(
        {
            "notifier.py": NOTIFIER.read_text(),
            "compose.yaml": json.dumps({"services": {"api": api}}),
            "plan.yaml": json.dumps({"system": system, **CHECKS, "nemesis": lose_reply(stub)}),
        }
    )

    result = engine.run_plan("plan.yaml")

    assert ["sent once" in name for name in result.failed_checks] == [True]
    assert read_results(engine.directory, "node.log").count(b"cannot notify") == 1
