"""Stubs that take host names, and the reports of calls that no stub answers."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import yaml

from apps.tests.support.container_engines import (
    DOCKER,
    PODMAN,
    REMOTE_TCP,
    EngineSession,
    on_engines,
)
from weaklink.apps.intercept.certificates import RunAuthority
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_UNKNOWN

PAY = {"pay": {"hosts": ["api.pay.example"], "stub": {"POST /{name}": {}}}}
POST = "import os, urllib.request as r; r.urlopen(os.environ['BASE_URL'] + '/orders', b'')"
SWEEP = ("weaklink", "sweep", "plan.yaml", "--set", "settle=1s")
COMMAND = ("--", "python", "-c", POST)


def write_project(
    engine: EngineSession, stubs: dict[str, Any], calls: str, *, strict: str = "1", **settings: Any
) -> None:
    variables = {"CALLS": calls, "STRICT": strict}
    app = {"build": ".", "ports": ["8000"], "environment": variables, **settings}
    plan = {"system": {"compose": "compose.yaml", "services": stubs, "allow_external": "CALLS"}}
    workload = {"workload": {"operations": {"order": {"post": "/orders"}}}, "time_limit": "2s"}
    engine.write_files(
        {
            "app.py": (Path(__file__).parent / "outside/app.py").read_text(),
            "roots.pem": (RunAuthority().pem + RunAuthority().pem).decode(),
            "Dockerfile": "FROM python:3.13-alpine\nCOPY app.py roots.pem /sdk/\n"
            'ENTRYPOINT ["python", "/sdk/app.py"]\n',
            "compose.yaml": yaml.safe_dump({"services": {"app": app}}),
            "plan.yaml": yaml.safe_dump(plan),
            "run.yaml": yaml.safe_dump({**plan, **workload, "checkers": ["availability"]}),
        }
    )


@on_engines(DOCKER, PODMAN, REMOTE_TCP, slow=DOCKER)
def test_suggested_stubs_answer_the_blocked_calls(engine: EngineSession) -> None:
    calls = "https://api.pay.example/ http://tax.example:8080/ smtps://mail.example:465"
    write_project(engine, {}, calls, strict="")
    output = " ".join(engine.run("weaklink", "run", "run.yaml").stdout.split())
    assert "app1 tried to connect to api.pay.example:443" in output
    stubs = yaml.safe_load("\n".join(re.findall(r"the stub `(.*?)`", output)))
    assert len(stubs) == 3
    write_project(engine, stubs, calls, user="nobody")
    assert engine.run_plan("run.yaml").exit_code == EXIT_OK


@on_engines(DOCKER, PODMAN)
def test_calls_at_all_ports_are_steps(engine: EngineSession) -> None:
    stubs = {
        "pay": {**PAY["pay"], "hosts": ["api.pay.example", "files.pay.example:8443"]},
        "mail": {"hosts": "mail.example", "stub": "smtp"},
        "news": {"hosts": "news.example", "stub": "smtp"},
    }
    calls = (
        "https://api.pay.example/secure http://api.pay.example/plain "
        "https://files.pay.example:8443/other smtp://mail.example:587 smtps://news.example:465"
    )
    write_project(engine, stubs, calls)
    output = engine.run(*SWEEP, "--list", *COMMAND).stdout
    for step in ("POST /secure", "POST /plain", "POST /other", "mail", "news"):
        assert re.search(f"lose-reply .*{step}", output)


@on_engines(DOCKER, PODMAN)
def test_ignored_failure_of_a_blocked_call_is_a_gap(engine: EngineSession) -> None:
    calls = "https://api.pay.example/a https://api.pay.example:8443/a https://crm.example/"
    write_project(engine, PAY, calls, strict="")
    result = engine.run(*SWEEP, "--effect", "fragment-reply", *COMMAND)
    assert result.returncode == EXIT_UNKNOWN
    for text in ("call-blocked", "[crm.example]", '"api.pay.example:8443"'):
        assert text in result.stdout


@on_engines(DOCKER, PODMAN)
def test_failing_command_names_blocked_call_and_failed_handshake(engine: EngineSession) -> None:
    write_project(engine, PAY, "https://api.pay.example/a https://crm.example/", read_only=True)
    result = engine.run(*SWEEP, *COMMAND)
    for text in ("[crm.example]", "UNKNOWN_CA", "{ca_file}"):
        assert text in result.stdout + result.stderr


@on_engines(DOCKER, PODMAN)
def test_startup_error_names_the_blocked_host(engine: EngineSession) -> None:
    write_project(engine, {}, "", command=["https://license.example/"])
    assert "hosts: [license.example]" in str(engine.run_plan("run.yaml").error)


@on_engines(DOCKER, REMOTE_TCP)
def test_only_the_copy_of_a_mounted_bundle_is_extended(engine: EngineSession) -> None:
    write_project(engine, PAY, "https://api.pay.example/a", volumes=[".:/sdk"])
    bundle = (engine.directory / "roots.pem").read_text()
    assert engine.run_plan("run.yaml").exit_code == EXIT_OK
    assert (engine.directory / "roots.pem").read_text() == bundle


@on_engines(REMOTE_TCP)
def test_failed_test_and_list_of_cases_name_the_blocked_host(engine: EngineSession) -> None:
    write_project(engine, {}, "https://crm.example/", strict="")
    code = "import httpx, weaklink\nwith weaklink.start('plan.yaml') as it: assert not httpx.post"
    code += "(it.url() + '/orders', timeout=600)"
    assert "hosts: [crm.example]" in engine.run("python", "-c", code).stderr
    assert "hosts: [crm.example]" in engine.run(*SWEEP, "--list", *COMMAND).stderr
