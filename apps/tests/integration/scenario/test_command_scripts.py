"""Commands as scenarios, and the kinds of traffic that they send through the gate."""

from __future__ import annotations

import asyncio
import socket
import sys
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trustme

from apps.tests.support.scenario_runs import GATE_APP, list_errors, run_session, send_all
from weaklink.apps.sweep.scenario import command
from weaklink.apps.sweep.scenario.ports import HeldRequest, ScenarioClient, ScriptExecution
from weaklink.harness.drivers.live.platforms.namespaces import unshare

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]

PRELUDE = """
import httpx, os, socket, sys
http = httpx.Client(base_url=os.environ["BASE_URL"], follow_redirects=True, timeout=None)
def send(line, *headers):
    sock = socket.create_connection(("localhost", {api_port}))
    sock.sendall("\\r\\n".join([line + " HTTP/1.1", "Host: h", *headers, "", ""]).encode())
    return sock.makefile("rwb", 0)
"""


def make_workload(directory: Path, code: str, **options: Any) -> dict[str, Any]:
    (cwd := directory / "project").mkdir()
    return {"command": [sys.executable, "-c", PRELUDE + code], "cwd": str(cwd), **options}


async def execute(scenario: ScenarioClient, hold_s: float = 0) -> list[str]:
    return await send_all(await scenario.start("command", 0), hold_s)


async def take(execution: ScriptExecution) -> HeldRequest:
    request = await execution.next_request()
    assert request, execution.failure
    return request


def test_streams_upgrades_and_long_polls_do_not_block_the_script(tmp_path: Path) -> None:
    code = """
assert http.post("/big", content=iter([b"x" * 10**6] * 5)).json()["size"] == 5 * 10**6
http.post("/graphql", json=dict(query="mutation Pay { pay }"))
http.post("/java", headers=dict(Upgrade="h2c", Connection="Upgrade"))
http.get("/moved")
upload = send("POST /upload", "Expect: 100-continue", "Content-Length: 1")
assert b" 100" in upload.readline()
upload.write(b"x")
assert any(b" 201" in line for line in upload)
assert b"first\\n" in (events := send("GET /events"))
assert b"\\r\\n" in (upgraded := send("GET /socket", "Upgrade: websocket"))
upgraded.write(b"ping\\n")
assert upgraded.readline() == b"ping\\n"
poll = send("GET /poll")
http.post("/other")
http.post("/publish")
assert b" 200" in poll.readline()
"""
    lines, _ = run_session(tmp_path, execute, workload=make_workload(tmp_path, code))
    assert [line for line in lines if line != "GET /poll 202"] == [
        "POST /big 201",
        "POST /graphql mutation Pay 201",
        "POST /java 201",
        "GET /moved 302",
        "GET /posted 200",
        "POST /upload 201",
        "GET /events 200",
        "POST /other 201",
        "POST /publish 201",
        "",
    ]


def test_only_failed_members_are_retried_and_a_stopped_teardown_is_never_sent(
    tmp_path: Path,
) -> None:
    code = """
if posted := http.get("/posted").json():
    sys.exit(" ".join(sorted(posted)))
pair = send("POST /pair"), send("POST /pair/flaky")
assert [reply.readline().split()[1] for reply in pair] == [b"201", b"503"]
http.post("/teardown")
"""

    async def retry_pair(scenario: ScenarioClient) -> list[str]:
        execution = await scenario.start("command", 0)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(execution.next_request(), 0.001)
        await (await take(execution)).send()
        pair = await take(execution)
        reply = await pair.send()
        assert (reply.status, reply.excerpt, pair.is_repeatable) == (503, '"try again"', True)
        assert (await pair.retry()).status == 201
        assert not (await take(execution)).is_repeatable
        await execution.close()
        return await execute(scenario)

    workload = make_workload(tmp_path, code, repeated=["POST /pair", "POST /pair/flaky"])
    lines, history = run_session(tmp_path, retry_pair, workload=workload)
    assert "status 1" in lines[-1] and "\n/pair /pair/flaky /pair/flaky\n" in lines[-1]
    assert any(op.f == "step" and op.value.get("is_repeatable") for op in history)


def test_command_is_isolated_like_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SHOP_TOKEN", "a-secret-value")
    code = """
assert "SHOP_TOKEN" not in os.environ and os.environ["WEAKLINK_API_URL"] == "{api}"
assert httpx.post("{pay}/charges").status_code == 201
open("written", "w")
print("filler\\n" * 10**6, os.environ["TOKEN"])
print(socket.socket().connect_ex(("127.0.0.1", int(os.environ["PORT"]))))
"""
    services = {"pay": {"stub": {"POST /charges": {"status": 201}}}, "api": {"command": GATE_APP}}
    with socket.create_server(("127.0.0.1", 0)) as outside:
        variables = {"TOKEN": "${SHOP_TOKEN}", "PORT": outside.getsockname()[1]}
        workload = make_workload(tmp_path, code, environment=variables)
        lines, _ = run_session(tmp_path, execute, workload=workload, system={"services": services})
    (failure,) = lines  # This message implies the exit status 0. A stub is not the application.
    assert "sent no HTTP request" in failure and not (tmp_path / "project/written").exists()
    assert "withheld from the command: SHOP_TOKEN, " in failure
    assert "--set 'workload.environment.SHOP_TOKEN=${SHOP_TOKEN}'" in failure
    log = (tmp_path / "results/latest" / command.LOG_FILE).read_text()
    assert len(log) < 2 * command.MAX_LOG_BYTES and "a-secret-value" not in log[-100:]
    assert int(log.split()[-1]) or not unshare.has_admin_capability()


def test_https_client_outlasts_a_hold_that_exceeds_its_timeout(tmp_path: Path) -> None:
    pem = str(tmp_path / "server.pem")
    trustme.CA().issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(pem)
    api = {"command": [*GATE_APP, pem], "url": "https://{address}:{client}"}
    lines, _ = run_session(
        tmp_path,
        partial(execute, hold_s=2.6),
        workload=make_workload(tmp_path, "http.post('/orders', timeout=5)"),
        system={"services": {"api": api}},
    )
    assert lines == ["POST /orders 201", ""]


def test_fail_if_decides_which_replies_are_errors(tmp_path: Path) -> None:
    code = "for name in ('ok', 'accepted'): http.post('/echo', json={name: False})"
    workload = make_workload(tmp_path, code, fail_if={"path": "accepted", "equals": False})
    errors, _ = run_session(tmp_path, list_errors, workload=workload)
    assert errors == [[False, False], [True, True]]


def test_command_finds_installed_browsers_and_cannot_change_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "home"
    files = [
        home / ".pgpass",
        home / ".cache/other/token",
        home / ".cache/selenium/se-metadata.json",
        home / "moved/chromium-1/linux/chrome",
    ]
    for file in files:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("original")
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setenv("PLAYWRIGHT_BROWSERS_PATH", str(home / "moved"))
    monkeypatch.delenv("SE_CACHE_PATH", raising=False)
    code = f"""
import pathlib, shutil
home = pathlib.Path.home()
assert not (home / ".pgpass").exists() and not (home / ".cache/other").exists()
metadata = home / ".cache/selenium/se-metadata.json"
assert metadata.read_text() == "original"
metadata.write_text("changed")
browser = pathlib.Path(os.environ["PLAYWRIGHT_BROWSERS_PATH"], "chromium-1")
assert (browser / "linux/chrome").read_text() == "original"
if {unshare.has_admin_capability()}:
    assert not os.access(browser / "linux/chrome", os.W_OK)
(browser / "DEPENDENCIES_VALIDATED").touch()
shutil.rmtree(browser)
http.post("/orders")
"""
    lines, _ = run_session(tmp_path, execute, workload=make_workload(tmp_path, code))
    assert lines == ["POST /orders 201", ""]
    assert {file.read_text() for file in files} == {"original"}
    assert not (home / "moved/chromium-1/DEPENDENCIES_VALIDATED").exists()


def test_failed_command_is_reported_with_the_last_error_response(tmp_path: Path) -> None:
    workload = make_workload(tmp_path, 'assert http.post("/flaky").is_success')
    lines, _ = run_session(tmp_path, execute, workload=workload)
    assert 'POST /flaky got 503 "try again"' in lines[-1]
