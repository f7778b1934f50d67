"""Tests of the cache of a native server's initial data, with shell scripts in place of initdb."""

from __future__ import annotations

import os
import shutil
import stat
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from weaklink.apps.simulation import initial_data, path_tracing
from weaklink.apps.simulation.native_server import SERVER_SHIM
from weaklink.apps.simulation.path_tracing import PathState
from weaklink.harness.base.durations import SECOND
from weaklink.harness.drivers.live.disks import seccomp_filter
from weaklink.harness.drivers.live.native.native_build import ensure_built

pytestmark = pytest.mark.needs("simulated C code and databases")


class Initializer:
    """Runs scripts that read `inputs`, and counts how often one is really executed."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.inputs = root / "inputs"
        self.cache_dir = root / initial_data.CACHE_NAME
        for directory in (self.inputs / "bin", root / "workspace", self.cache_dir):
            directory.mkdir(parents=True)
        self._counter = root / "workspace" / "executions"
        self._counter.touch()

    @property
    def executions(self) -> int:
        return self._counter.stat().st_size

    def run(self, script: str, start_time: int = 0, **variables: str) -> str | None:
        """Return the script's output as it arrives in a data directory, or None if none does."""
        data_dir = Path(tempfile.mkdtemp(dir=self.root))
        wrapper = f"echo >>{self._counter}; mkdir data/db; exec >data/db/out; cd {self.inputs}"
        initial_data.populate_data_directory(
            data_dir,
            ["sh", "-c", f"{wrapper}; {script}"],
            {"PATH": f"{self.inputs}/bin:{os.defpath}", **variables},
            start_time=start_time,
            workspace=str(self._counter.parent),
            reaper_mark=data_dir.name,
        )
        return (data_dir / "db/out").read_text().strip() if any(data_dir.iterdir()) else None


@pytest.fixture
def initializer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Initializer:
    monkeypatch.delenv(initial_data.DISABLE_VARIABLE, raising=False)
    monkeypatch.setattr(initial_data, "cache_directory", lambda name: str(tmp_path / name))
    return Initializer(tmp_path)


def test_output_is_the_same_from_a_cold_warm_or_disabled_cache(
    initializer: Initializer, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = "date +%s; echo $$; head -c 9 /dev/urandom | od -x"
    cold = initializer.run(script, start_time=7 * SECOND)
    assert cold and cold.split()[:2] == ["7", "1"]
    assert (initializer.run(script, start_time=7 * SECOND), initializer.executions) == (cold, 1)
    monkeypatch.setenv(initial_data.DISABLE_VARIABLE, "1")
    assert (initializer.run(script, start_time=7 * SECOND), initializer.executions) == (cold, 2)
    initializer.run("echo other")
    assert len(list(initializer.cache_dir.iterdir())) == 1


def test_trailing_zero_bytes_are_restored(initializer: Initializer) -> None:
    script = "printf a; head -c 9 /dev/zero; printf b; head -c 9000 /dev/zero"
    expected = "a" + "\0" * 9 + "b" + "\0" * 9000
    assert [initializer.run(script), initializer.run(script)] == [expected] * 2


def rewrite_keeping_size_and_mtime(inputs: Path) -> None:
    before = (inputs / "a").stat()
    (inputs / "a").write_text("new")
    os.utime(inputs / "a", ns=(before.st_atime_ns, before.st_mtime_ns))


def retarget_link(inputs: Path) -> None:
    (inputs / "link").unlink()
    (inputs / "link").symlink_to("b")


def shadow_program(inputs: Path) -> None:
    shutil.copy("/bin/echo", inputs / "bin/cat")


def replace_interpreter(inputs: Path) -> None:
    shutil.copy("/bin/false", inputs / "interpreter")


@pytest.mark.parametrize(
    ("script", "change", "expected"),
    [
        pytest.param("cat a", rewrite_keeping_size_and_mtime, "new", id="file"),
        pytest.param("cat a || :", lambda inputs: (inputs / "a").unlink(), "", id="removed file"),
        pytest.param("! test -e c || echo c", lambda d: (d / "c").touch(), "c", id="new file"),
        pytest.param("ls bin", lambda d: (d / "bin/c").touch(), "c", id="directory listing"),
        pytest.param("readlink link", retarget_link, "b", id="link"),
        pytest.param("cat a", shadow_program, "a", id="program earlier in PATH"),
        pytest.param("./script || echo no", replace_interpreter, "no", id="interpreter"),
    ],
)
def test_entry_is_not_reused_after_a_path_that_was_read_changes(
    initializer: Initializer, script: str, change: Callable[[Path], None], expected: str
) -> None:
    inputs = initializer.inputs
    (inputs / "a").write_text("old")
    (inputs / "link").symlink_to("absent")
    shutil.copy("/bin/true", inputs / "interpreter")
    (inputs / "script").write_text(f"#!{inputs}/interpreter\n")
    (inputs / "script").chmod(0o755)
    assert initializer.run(script) != expected
    (inputs / "unrelated").touch()
    assert (initializer.run(script) != expected, initializer.executions) == (True, 1)
    change(inputs)
    assert (initializer.run(script), initializer.executions) == (expected, 2)


def test_entry_is_not_reused_after_a_library_appears(initializer: Initializer) -> None:
    libraries = str(initializer.inputs)
    assert initializer.run("echo ok", LD_LIBRARY_PATH=libraries) == "ok"
    Path(libraries, "libc.so.6").touch()
    assert initializer.run("echo ok", LD_LIBRARY_PATH=libraries) is None


def test_file_is_compared_by_metadata_and_if_recent_also_by_contents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def trace(recent_change: int) -> PathState:
        monkeypatch.setattr(path_tracing, "RECENT_CHANGE", recent_change)
        _, states = path_tracing.run_traced(["cat", "a"], [], cwd=tmp_path)
        return next(state for state in states or () if state.path == bytes(tmp_path / "a"))

    (tmp_path / "a").touch()
    old = trace(-3600 * SECOND)
    recent = trace(3600 * SECOND)
    assert not old.digest and recent.digest and old.is_current() and recent.is_current()
    assert not PathState(recent.path, recent.status, b"other contents").is_current()
    (tmp_path / "b").touch()
    (tmp_path / "b").replace(tmp_path / "a")
    assert not old.is_current()


def test_command_environment_time_boot_and_shim_each_select_an_entry(
    initializer: Initializer, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = "echo $TZ $(date +%s)"
    assert initializer.run(script) == "0"
    assert initializer.run(f"{script} x") == "0 x"
    assert initializer.run(script, TZ="UTC") == "UTC 0"
    assert initializer.run(script, start_time=SECOND) == "1"
    monkeypatch.setattr(initial_data, "BOOT_ID_PATH", Path(os.devnull))
    initializer.run(script)
    shim = shutil.copy(ensure_built(SERVER_SHIM, shared=True), initializer.root)
    monkeypatch.setattr(initial_data, "ensure_built", lambda *_, **__: shim)
    initializer.run(script)
    assert initializer.executions == 6


def test_command_gets_no_variable_of_the_plan_and_entries_are_private(
    initializer: Initializer,
) -> None:
    assert "hunter2" not in (initializer.run("env", PGPASSWORD="hunter2") or "hunter2")
    (entry,) = initializer.cache_dir.iterdir()
    assert stat.S_IMODE(entry.stat().st_mode) == 0o600


@pytest.mark.parametrize(
    "damage",
    [
        pytest.param(lambda data: b"", id="empty"),
        pytest.param(lambda data: data[:-1], id="truncated"),
        pytest.param(lambda data: data.replace(b"payload", b"garbage"), id="changed"),
    ],
)
def test_corrupt_entry_is_replaced(
    initializer: Initializer, damage: Callable[[bytes], bytes]
) -> None:
    initializer.run("echo payload")
    (entry,) = initializer.cache_dir.iterdir()
    entry.write_bytes(damage(entry.read_bytes()))
    assert [initializer.run("echo payload") for _ in range(2)] == ["payload"] * 2
    assert initializer.executions == 2


def test_nothing_is_kept_of_a_command_that_fails(initializer: Initializer) -> None:
    assert initializer.run("echo half; exit 1") is None
    assert not any(initializer.cache_dir.iterdir())


def test_nothing_is_cached_if_the_inputs_cannot_be_traced(
    initializer: Initializer, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise OSError("not permitted")

    for owner, name in ((path_tracing._PathTracer, "_record"), (seccomp_filter, "install_filter")):
        monkeypatch.setattr(owner, name, fail)
        assert initializer.run("echo ok") == "ok"
        assert not any(initializer.cache_dir.iterdir())


def test_least_recently_used_files_are_evicted(
    initializer: Initializer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(initial_data, "MAX_CACHE_BYTES", 2_500_000)
    first, second, third = (f"printf %1000000s {name}" for name in "abc")
    abandoned = initializer.cache_dir / "tmp-of-a-killed-run"
    abandoned.write_bytes(bytes(900_000))
    os.utime(abandoned, (0, 0))
    initializer.run(first)
    initializer.run(second)
    assert not abandoned.exists()
    for entry in initializer.cache_dir.iterdir():
        os.utime(entry, (0, 0))
    for script in (first, third, first, third):
        initializer.run(script)
    assert (initializer.executions, len(list(initializer.cache_dir.iterdir()))) == (3, 2)


def test_concurrent_runs_share_one_entry(initializer: Initializer) -> None:
    with ThreadPoolExecutor(4) as executor:
        assert set(executor.map(initializer.run, ["echo ok"] * 8)) == {"ok"}
    assert len(list(initializer.cache_dir.iterdir())) == 1
