"""Programs and functions in a simulated world, as tests of another project have them."""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

import weaklink
from tests.support.paths import ROOT
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.drivers.process_sim.api import Scene


def serve(port: int) -> None:
    """Count requests, and answer with how many there were."""
    with socket.create_server(("", port)) as listener:
        for count in range(1, 1_000_000):
            client, _ = listener.accept()
            with client:
                client.sendall(b"%d" % count)


def ask(host: str, port: int, times: int) -> None:
    """Ask so often, once a second, and print each answer, or what was wrong."""
    for _ in range(times):
        try:
            with socket.create_connection((host, port), timeout=1) as server:
                print(server.recv(9).decode(), flush=True)  # noqa: T201
        except OSError as error:
            print(type(error).__name__, flush=True)  # noqa: T201
        time.sleep(1)


def cut_and_healed(seed: int) -> tuple[str, float]:
    with weaklink.world(seed) as world:
        world.start(serve, 8000, host="a")
        client = world.start(ask, "a", 8000, 6, host="b")
        world.run("1500ms")
        world.cut("a", "b")
        world.run("2s")
        world.heal()
        world.run(until=client)
        assert client.code == 0
        return client.output, world.now


def test_cut_link_is_noticed_and_the_same_seed_gives_the_same_run() -> None:
    came = cut_and_healed(1)
    assert came[0].split() == ["1", "2", "TimeoutError", "3", "4", "5"]
    assert came == cut_and_healed(1) != cut_and_healed(2)


def test_killed_program_is_gone_and_a_paused_host_answers_late() -> None:
    with weaklink.world() as world:
        server = world.start(serve, 8000, host="a")
        client = world.start(ask, "a", 8000, 3, host="b")
        world.run(until=lambda: "1" in client.output)
        world.pause("a")
        world.run(until=lambda: "TimeoutError" in client.output)
        world.heal()
        server.kill()
        world.run(until=client)
        assert server.code == -9
        assert client.output.split() == ["1", "TimeoutError", "ConnectionRefusedError"]


def test_host_that_comes_later_is_known_to_all() -> None:
    with weaklink.world() as world:
        client = world.start(ask, "late", 8000, 3, host="b")
        world.run("1500ms")
        world.start(serve, 8000, host="late")
        world.run(until=client)
        assert client.output.split() == ["gaierror", "gaierror", "1"]


def test_who_waits_in_vain_is_told() -> None:
    with weaklink.world() as world:
        server = world.start(serve, 8000, host="a")
        with pytest.raises(InfrastructureError, match="serve has not ended within 600 s"):
            world.run(until=server)
        with pytest.raises(InfrastructureError, match=r"`until` has not come true within 3 s"):
            world.run(3, until=lambda: False)
        with pytest.raises(UserError, match=r"say `for_` how long, or `until` what"):
            world.run()


def test_function_that_others_cannot_import_is_refused() -> None:
    with weaklink.world() as world, pytest.raises(UserError, match="at the top of its file"):
        world.start(lambda: None, host="a")


def test_debugger_without_a_terminal_is_a_sentence() -> None:
    with weaklink.world() as world:
        program = world.start([sys.executable, "-c", "breakpoint(); print('on')"], host="a")
        world.run(until=program)
        assert re.fullmatch(r"breakpoint\(\): .* no terminal .*\non\n", program.output)


TEST = """
import sys

def test_store(weaklink):
    world = weaklink.world(seed=7)
    program = world.start([sys.executable, "-c", "import os; print('half'); input()"], host="a")
    world.run("1s")
    assert program.code == 0
"""


def test_failure_says_the_seed_and_how_to_run_it_again(tmp_path: Path) -> None:
    (tmp_path / "test_store.py").write_text(TEST)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_store.py"]
    said = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "a simulated world with seed 7; again: pytest test_store.py::test_store" in said
    assert " on a ended with code 1:" in said and "half" in said and "EOFError" in said


def test_every_program_is_ended_where_a_test_fails() -> None:
    scene: list[Scene] = []
    with pytest.raises(ZeroDivisionError) as failed, weaklink.world() as world:
        scene.append(world)
        program = world.start(serve, 8000, host="a")
        world.run("1s")
        assert program.code is None
        raise ZeroDivisionError
    assert program.code == -9 and program.output == ""
    assert "serve on a runs:" in failed.value.__notes__[0]


def test_test_of_the_docs_fails_until_the_service_is_mended(tmp_path: Path) -> None:
    page = (ROOT / "docs/how-to/world.md").read_text()
    for name in ("notes.py", "test_notes.py"):
        found = re.search(rf"<!-- example: {name} -->\n```python\n(.*?)^```$", page, re.M | re.S)
        assert found
        (tmp_path / name).write_text(found[1])
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "test_notes.py"]
    said = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True).stdout
    assert "404" in said and "1 failed" in said
    notes = (tmp_path / "notes.py").read_text()
    answer = '        self.answer(200, "saved")\n'
    saved = notes.replace(answer, f"        file.write_text(json.dumps(notes))\n{answer}")
    (tmp_path / "notes.py").write_text(saved)
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)


def test_the_date_can_be_set() -> None:
    with weaklink.world(date="2031-12-31 23:59:59") as world:
        tells = "import datetime, time; time.sleep(2); print(datetime.datetime.now())"
        program = world.start([sys.executable, "-c", tells], host="a")
        world.run(until=program)
    assert program.output.startswith("2032-01-01 00:00:01")


def test_the_folder_of_a_world_that_was_killed_goes_when_the_next_one_begins(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with tempfile.TemporaryDirectory() as folder:  # short enough for a socket
        monkeypatch.setenv("TMPDIR", folder)
        monkeypatch.setattr(tempfile, "tempdir", folder)
        with weaklink.world():
            living = os.listdir(folder)
            killed = "import os, weaklink; world = weaklink.world(); os._exit(0)"
            subprocess.run([sys.executable, "-c", killed], check=True)
            assert len(os.listdir(folder)) == 2
            weaklink.world().close()
            assert os.listdir(folder) == living
