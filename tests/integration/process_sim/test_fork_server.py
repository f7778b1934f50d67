"""Programs are forked from a template that has done their imports, and cannot tell."""

from __future__ import annotations

import compileall
import os
import signal
import sys
from pathlib import Path

import pytest

from weaklink.harness.drivers.process_sim import fork_server
from weaklink.harness.drivers.process_sim.simulator import World

pytestmark = pytest.mark.needs("clocks of databases")  # a compiler

PARTICULAR = {  # modules, and what each notes when it is imported
    "by_chance": "import random; it = random.random()",
    "by_uuid": "import uuid; it = uuid.uuid4()",
    "by_device": "with open('/dev/urandom', 'rb') as file: it = file.read(8)",
    "by_chance_in_c": "import ctypes; b = ctypes.create_string_buffer(8)\n"
    "ctypes.CDLL(None).getrandom(b, 8, 0); it = b.raw",
    "by_host": "import socket; it = socket.gethostname()",
    "by_platform": "import platform; it = platform.node()",
    "by_uname": "import os; it = os.uname().nodename",
    "by_number": "import os; it = os.getpid()",
    "by_folder": "import os; it = os.getcwd()",
    "by_file": "import os; it = os.path.exists('name') and open('name').read()",
    "by_arguments": "import sys; it = sys.argv[-1]",
    "by_variable": "import os; it = os.environ.get('NAME')",
    "by_all_variables": "import os; it = dict(os.environ).get('NAME')",
    "by_c": "import ctypes; f = ctypes.CDLL(None).getenv; f.restype = ctypes.c_char_p\n"
    "it = f(b'NAME')",
    "by_another": "import by_host; it = by_host.it",
}
COUNTS = "open({!r}, 'a').write('x')"


def said(folder: Path, *words: str, hosts: str = "a", **variables: str) -> list[str]:
    """What Python prints with these arguments on each host, whose name is its last one."""
    world = World(1, hosts)
    world.ended = lambda _: setattr(world, "is_over", not world.processes)
    try:
        for host in hosts:
            (folder / host).mkdir(exist_ok=True)
            (folder / host / "name").write_text(host)
            (log := folder / f"{host}.log").write_text("")
            given = {"PATH": os.environ["PATH"], "NAME": host, **variables}
            command = [sys.executable, *words, host]
            world.start(host, command, given, folder=str(folder / host), log=str(log))
        world.run()
    finally:
        world.close()
    return [(folder / f"{host}.log").read_text() for host in hosts]


def installed(folder: Path, **modules: str) -> str:
    (site := folder / "site-packages").mkdir()
    for name, text in modules.items():
        (site / f"{name}.py").write_text(text)
    return str(site)


def test_a_library_is_imported_once_for_all_nodes_and_runs(tmp_path: Path) -> None:
    site = installed(tmp_path, library=COUNTS.format(str(tmp_path / "count")))
    compileall.compile_dir(site, quiet=1)
    (tmp_path / "own.py").write_text("import library\nprint('own')")
    (tmp_path / "main.py").write_text("import own\nprint('main')")
    for _ in range(2):
        assert said(tmp_path, "../main.py", hosts="ab", PYTHONPATH=site) == ["own\nmain\n"] * 2
    assert (tmp_path / "count").read_text() == "x"


def test_a_library_that_looks_at_its_process_is_imported_by_each(tmp_path: Path) -> None:
    site = installed(tmp_path, **PARTICULAR, loud="print('imported')")
    program = [*(f"import {it}" for it in ("loud", *PARTICULAR))]
    program += [f"print({it!r}, {it}.it)" for it in PARTICULAR]
    one, other = said(tmp_path, "-c", "\n".join(program), hosts="ab", PYTHONPATH=site)
    assert len(one.splitlines()) == len(PARTICULAR) + 1, one
    assert set(one.splitlines()) & set(other.splitlines()) == {"imported"}


def test_what_a_program_does_before_an_import_comes_before_it(tmp_path: Path) -> None:
    site = installed(tmp_path, library="import string; print(string.digits)", hidden="")
    program = "import string; string.digits = 'changed'; import library"
    assert said(tmp_path, "-c", program, PYTHONPATH=site) == ["changed\n"]


def test_a_module_of_the_program_hides_one_that_a_library_imports(tmp_path: Path) -> None:
    site = installed(tmp_path, library="import settings", settings="")
    (tmp_path / "settings.py").write_text("print('own')")
    (tmp_path / "main.py").write_text("import library")
    assert said(tmp_path, "../main.py", PYTHONPATH=site) == ["own\n"]


@pytest.mark.parametrize("words", [["../main.py"], ["-u", "-m", "main"], ["-c", "import main"]])
def test_a_fork_begins_and_fails_as_a_new_process_does(
    words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "main.py").write_text(
        "import json, os, sys, __main__\n"
        "print(sys.argv, sys.path, sorted(vars(__main__)), __file__, sorted(os.environ))\n"
        "print(sorted(os.listdir('/proc/self/fd')), sys.stdin.read(), flush=True)\n"
        "json.loads('')"
    )
    forked = said(tmp_path, *words, PYTHONPATH="..")
    monkeypatch.setattr(fork_server, "fork", lambda *_: None)
    quoted = "    import main\n"  # since 3.13, in the traceback of a new process only
    assert forked == [it.replace(quoted, "") for it in said(tmp_path, *words, PYTHONPATH="..")]
    assert "JSONDecodeError" in forked[0]


def test_a_template_that_was_killed_is_made_anew(tmp_path: Path) -> None:
    program = "print(open('/proc/self/stat').read().split()[3])"  # its real parent
    [before] = said(tmp_path, "-c", program)
    assert int(before) != os.getpid()
    os.kill(int(before), signal.SIGKILL)
    assert said(tmp_path, "-c", program) != [before]


def test_all_forks_have_the_same_memory(tmp_path: Path) -> None:
    site = installed(tmp_path, library="class Some: pass\n" * 100)  # and not compiled yet
    program = "import library; print(id([]), id(object()), id('x' * 1000))"
    seen = set()
    for _ in range(2):
        fork_server.close()
        seen |= {said(tmp_path, "-c", program, PYTHONPATH=site)[0] for _ in range(3)}
    assert len(seen) == 1
