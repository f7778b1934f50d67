"""A person's browser as the scenario."""

from __future__ import annotations

import os
import queue
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import pytest

from apps.tests.support.scenario_runs import run_session, send_all
from weaklink.apps.cli import definitions
from weaklink.apps.sweep.scenario import browser_prompt
from weaklink.apps.sweep.scenario.interactive import BrowserPort, _request_listeners
from weaklink.apps.sweep.scenario.ports import ScenarioClient
from weaklink.harness.base.errors import InfrastructureError, UserError

pytestmark = [pytest.mark.live, pytest.mark.usefixtures("skip_plots")]


async def execute(scenario: ScenarioClient) -> list[str]:
    return await send_all(await scenario.start("command", 0))


def test_enter_ends_the_recording_despite_open_connections(tmp_path: Path) -> None:
    printed = queue.Queue[str]()
    keyboard, stdin = socket.socketpair()

    def browse() -> None:
        with keyboard, socket.socket() as idle, socket.socket() as poll:
            port = int(re.findall(r"http://localhost:(\d+)/", printed.get(timeout=120))[0])
            url = f"http://localhost:{port}"
            with httpx.Client(base_url=url, timeout=None, trust_env=False) as http:
                assert http.get("/moved").headers["location"] == f"{url}/posted"
                idle.connect(("127.0.0.1", port))
                poll.connect(("127.0.0.1", port))
                assert http.post("/orders").status_code == 201
            assert printed.get(timeout=120) == "recorded POST /orders"
            poll.sendall(b"GET /poll HTTP/1.1\r\nHost: h\r\n\r\n")
            keyboard.sendall(b"\n")
            with pytest.raises(ConnectionResetError):
                idle.recv(1)

    (project := tmp_path / "project").mkdir()
    with stdin, browser_prompt.prompt_for_browser(printed.put, stdin.fileno()) as (command, _):
        with ThreadPoolExecutor(1) as pool:
            person = pool.submit(browse)
            workload = {"command": command, "cwd": str(project)}
            lines, _ = run_session(tmp_path, execute, workload=workload)
            person.result()
    assert [line for line in lines if "/poll" not in line] == [
        "GET /moved 302",
        "POST /orders 201",
        "",
    ]
    assert not os.path.exists(command[1])


def test_busy_port_is_replaced_and_the_end_of_input_ends_the_recording(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with (
        socket.create_server(("127.0.0.1", 0)) as own_copy,
        open(os.devnull) as stdin,
        browser_prompt.prompt_for_browser(print, stdin.fileno()) as ((_, path), _),
    ):
        busy = own_copy.getsockname()[1]
        ports = [BrowserPort("api", "client", busy, uses_tls=False)]
        terminal, (listener,) = _request_listeners(path, ports)
        with terminal, listener:
            host, port = listener.getsockname()
            assert terminal.recv(1) == b""
    with pytest.raises(InfrastructureError, match="by hand"):
        _request_listeners(path, ports)
    output = capsys.readouterr().out
    assert host == "127.0.0.1" and f"http://localhost:{port}/" in output
    assert f"warning: port {busy} of api" in output


@pytest.mark.parametrize(
    "arguments", ["--resume", "--isolated", "--shard 1/2", "--dask-scheduler tcp://h:1", "-- true"]
)
def test_options_that_need_a_command_are_rejected(arguments: str) -> None:
    with definitions.sweep.make_context(
        "sweep", ["plan.yaml", "--interactive", *arguments.split()]
    ) as context:
        assert definitions.sweep.callback is not None
        with pytest.raises(UserError, match=r"^--interactive"):
            definitions.sweep.callback(**context.params)
