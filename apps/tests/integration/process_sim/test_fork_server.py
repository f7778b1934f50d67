"""Programs forked from the fork server, which preloads imports, behave like new processes."""

from __future__ import annotations

import compileall
import os
import signal
import sys
from pathlib import Path

import pytest

from weaklink.apps.simulation import fork_server
from weaklink.apps.simulation.cpu_affinity import pin_to_one_cpu
from weaklink.apps.simulation.simulator import ProcessSimulator

pytestmark = pytest.mark.needs("simulated C code and databases")

# Each module stores a process-specific value when it is imported.
PROCESS_DEPENDENT_MODULES = {
    "by_random": "import random; value = random.random()",
    "by_uuid": "import uuid; value = uuid.uuid4()",
    "by_device": "with open('/dev/urandom', 'rb') as file: value = file.read(8)",
    "by_random_in_c": "import ctypes; b = ctypes.create_string_buffer(8)\n"
    "ctypes.CDLL(None).getrandom(b, 8, 0); value = b.raw",
    "by_host": "import socket; value = socket.gethostname()",
    "by_platform": "import platform; value = platform.node()",
    "by_uname": "import os; value = os.uname().nodename",
    "by_pid": "import os; value = os.getpid()",
    "by_cwd": "import os; value = os.getcwd()",
    "by_file": "import os; value = os.path.exists('name') and open('name').read()",
    "by_arguments": "import sys; value = sys.argv[-1]",
    "by_variable": "import os; value = os.environ.get('NAME')",
    "by_all_variables": "import os; value = dict(os.environ).get('NAME')",
    "by_c": "import ctypes; f = ctypes.CDLL(None).getenv; f.restype = ctypes.c_char_p\n"
    "value = f(b'NAME')",
    "by_another": "import by_host; value = by_host.value",
}
IMPORT_COUNTER_TEMPLATE = "open({!r}, 'a').write('x')"


def run_python(directory: Path, *args: str, hosts: str = "a", **variables: str) -> list[str]:
    """Run Python on each host, with the host name as its last argument, and return the outputs.

    Each character of `hosts` names a host.
    """
    world = ProcessSimulator(1, hosts)
    world.on_process_exit = lambda _: setattr(world, "should_stop", not world.processes)
    try:
        for host in hosts:
            (directory / host).mkdir(exist_ok=True)
            (directory / host / "name").write_text(host)
            (log := directory / f"{host}.log").write_text("")
            environment = {"PATH": os.environ["PATH"], "NAME": host, **variables}
            command = [sys.executable, *args, host]
            world.start(host, command, environment, cwd=str(directory / host), log_path=str(log))
        world.run()
    finally:
        world.close()
    return [(directory / f"{host}.log").read_text() for host in hosts]


def install_modules(directory: Path, **modules: str) -> str:
    (site := directory / "site-packages").mkdir()
    for name, text in modules.items():
        (site / f"{name}.py").write_text(text)
    return str(site)


def test_a_library_is_imported_once_for_all_nodes_and_runs(tmp_path: Path) -> None:
    site = install_modules(
        tmp_path, library=IMPORT_COUNTER_TEMPLATE.format(str(tmp_path / "count"))
    )
    compileall.compile_dir(site, quiet=1)
    (tmp_path / "own.py").write_text("import library\nprint('own')")
    (tmp_path / "main.py").write_text("import own\nprint('main')")
    for _ in range(2):
        assert (
            run_python(tmp_path, "../main.py", hosts="ab", PYTHONPATH=site) == ["own\nmain\n"] * 2
        )
    assert (tmp_path / "count").read_text() == "x"


def test_process_dependent_library_is_imported_by_each_process(tmp_path: Path) -> None:
    site = install_modules(tmp_path, **PROCESS_DEPENDENT_MODULES, loud="print('imported')")
    program = [f"import {module}" for module in ("loud", *PROCESS_DEPENDENT_MODULES)]
    program += [f"print({module!r}, {module}.value)" for module in PROCESS_DEPENDENT_MODULES]
    output_a, output_b = run_python(tmp_path, "-c", "\n".join(program), hosts="ab", PYTHONPATH=site)
    assert len(output_a.splitlines()) == len(PROCESS_DEPENDENT_MODULES) + 1, output_a
    assert set(output_a.splitlines()) & set(output_b.splitlines()) == {"imported"}


def test_context_keys_of_opentelemetry_do_not_prevent_preloading(tmp_path: Path) -> None:
    library = "from opentelemetry.context import create_key\nkeys = create_key(), create_key()\n"
    site = install_modules(
        tmp_path, library=library + IMPORT_COUNTER_TEMPLATE.format(str(tmp_path / "count"))
    )
    Path(site, "opentelemetry").mkdir()
    Path(site, "opentelemetry/context.py").write_text(
        "from uuid import uuid4\ndef create_key(): return uuid4()"
    )
    compileall.compile_dir(site, quiet=1)
    program = "import library\nprint(len({*library.keys, library.create_key()}))"
    assert run_python(tmp_path, "-c", program, hosts="ab", PYTHONPATH=site) == ["3\n"] * 2
    assert (tmp_path / "count").read_text() == "x"


def test_late_imports_of_a_known_library_are_preloaded_if_they_are_safe(tmp_path: Path) -> None:
    site = install_modules(tmp_path)
    modules = {  # The other late imports of uvicorn are missing.
        "main": "",
        "lifespan/on": PROCESS_DEPENDENT_MODULES["by_host"],
        "loops/auto": IMPORT_COUNTER_TEMPLATE.format(str(tmp_path / "count")),
    }
    for name, text in modules.items():
        (file := Path(site, f"uvicorn/{name}.py")).parent.mkdir(exist_ok=True)
        file.with_name("__init__.py").touch()
        file.write_text(text)
    compileall.compile_dir(site, quiet=1)
    program = (
        "import uvicorn.main; pass\n"
        "import uvicorn.loops.auto, uvicorn.lifespan.on; print(uvicorn.lifespan.on.value)"
    )
    outputs = run_python(tmp_path, "-c", program, hosts="abc", PYTHONPATH=site)
    assert outputs == ["a\n", "b\n", "c\n"]
    assert (tmp_path / "count").read_text() == "xx"  # By the trial import and by the fork server.


def test_code_before_an_import_runs_before_it(tmp_path: Path) -> None:
    site = install_modules(tmp_path, library="import string; print(string.digits)", hidden="")
    program = "import string; string.digits = 'changed'; import library"
    assert run_python(tmp_path, "-c", program, PYTHONPATH=site) == ["changed\n"]


def test_program_module_shadows_one_that_a_library_imports(tmp_path: Path) -> None:
    site = install_modules(tmp_path, library="import settings", settings="")
    (tmp_path / "settings.py").write_text("print('own')")
    (tmp_path / "main.py").write_text("import library")
    assert run_python(tmp_path, "../main.py", PYTHONPATH=site) == ["own\n"]


@pytest.mark.parametrize("args", [["../main.py"], ["-u", "-m", "main"], ["-c", "import main"]])
def test_forked_process_starts_and_fails_like_a_new_process(
    args: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "main.py").write_text(
        "import json, os, sys, __main__\n"
        "print(sys.argv, sys.path, sorted(vars(__main__)), __file__, sorted(os.environ))\n"
        "print(sorted(os.listdir('/proc/self/fd')), sys.stdin.read(), flush=True)\n"
        "json.loads('')"
    )
    forked = run_python(tmp_path, *args, PYTHONPATH="..")
    monkeypatch.setattr(fork_server, "fork_program", lambda *_: None)
    # Since Python 3.13, only a new process quotes this line in its traceback.
    quoted = "    import main\n"
    assert forked == [
        output.replace(quoted, "") for output in run_python(tmp_path, *args, PYTHONPATH="..")
    ]
    assert "JSONDecodeError" in forked[0]


def test_forked_process_runs_on_the_cpu_of_the_current_run(tmp_path: Path) -> None:
    program = "import posix; print(posix.sched_getaffinity(0))"  # Not the simulated function.
    assert run_python(tmp_path, "-c", program) == [f"{os.sched_getaffinity(0)}\n"]
    with pin_to_one_cpu():
        assert run_python(tmp_path, "-c", program) == [f"{os.sched_getaffinity(0)}\n"]


def test_killed_fork_server_is_restarted(tmp_path: Path) -> None:
    program = "print(open('/proc/self/stat').read().split()[3])"  # The real parent PID.
    [before] = run_python(tmp_path, "-c", program)
    assert int(before) != os.getpid()
    os.kill(int(before), signal.SIGKILL)
    assert run_python(tmp_path, "-c", program) != [before]


def test_all_forks_have_the_same_memory_layout(tmp_path: Path) -> None:
    # Not yet compiled to bytecode.
    site = install_modules(tmp_path, library="class Some: pass\n" * 100)
    program = "import library; print(id([]), id(object()), id('x' * 1000))"
    seen = set()
    for _ in range(2):
        fork_server.close_all()
        seen |= {run_python(tmp_path, "-c", program, PYTHONPATH=site)[0] for _ in range(3)}
    assert len(seen) == 1
