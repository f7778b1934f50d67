"""The sdist and the wheels work in a clean environment that has no C compiler.

These tests download packages. Set WEAKLINK_TEST_WHEEL to test that wheel instead of a new one.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

from tests.support.paths import ROOT

pytestmark = [pytest.mark.real, pytest.mark.live, pytest.mark.timeout(1800)]

COMPILER_NAME = re.compile(r"(.*-)?(cc|gcc|clang|c89|c99|[cg]\+\+)(-.*)?")
NATIVE_FEATURES = ("clock faults (databases)", "compiled kernels")
KERNEL_DIRECTORY = "harness/drivers/vm/kernel"
# The command of `make demo`.
DEMO = ("run", "demo-zookeeper", "demo-craq", "--driver", "live", "--record")


class CleanEnvironment:
    """A new virtual environment, with an empty cache and no compiler on the PATH."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        venv.create(directory / "venv", with_pip=True)
        tools = directory / "tools"
        tools.mkdir()
        for path in Path("/usr/bin").iterdir():
            if not COMPILER_NAME.fullmatch(path.name):
                (tools / path.name).symlink_to(path)
        self.variables = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("PYTHON", "WEAKLINK_"))
        }
        self.variables["PATH"] = f"{directory}/venv/bin:{tools}"
        assert not shutil.which("cc", path=self.variables["PATH"])

    def run(self, *command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=self.directory,
            env=self.variables | variables,
            capture_output=True,
            text=True,
        )

    def install(self, requirement: str | Path, **variables: str) -> None:
        process = self.run("pip", "install", "--no-compile", requirement, **variables)
        assert process.returncode == 0, process.stdout + process.stderr

    def weaklink(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        process = self.run("weaklink", *arguments, XDG_CACHE_HOME=str(self.directory / "cache"))
        assert process.returncode == 0, process.stdout + process.stderr
        return process

    def find_native_features(self) -> set[str]:
        """Return those of the NATIVE_FEATURES that `weaklink doctor` reports as available."""
        features = json.loads(self.weaklink("doctor", "--json").stdout)["features"]
        available = {feature["name"]: feature["available"] for feature in features}
        return {name for name in NATIVE_FEATURES if available[name]}

    def break_compiler(self) -> None:
        """Add a `cc` that always fails, so that the build does not download another compiler."""
        (self.directory / "tools/cc").symlink_to(shutil.which("false"))


@pytest.fixture
def clean(tmp_path: Path) -> CleanEnvironment:
    return CleanEnvironment(tmp_path)


@pytest.fixture(scope="module")
def sdist(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("sdist")
    subprocess.run([sys.executable, "-m", "build", "--sdist", "-o", directory, ROOT], check=True)
    (path,) = directory.iterdir()
    return path


@pytest.fixture
def wheel(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    if path := os.environ.get("WEAKLINK_TEST_WHEEL"):
        return ROOT / path
    pip = [sys.executable, "-m", "pip", "wheel", "--no-deps", "--no-cache-dir", "-w", tmp_path]
    environment = {**os.environ, "WEAKLINK_NATIVE": "must"}
    subprocess.run([*pip, request.getfixturevalue("sdist")], env=environment, check=True)
    (path,) = tmp_path.glob("*.whl")
    return path


@pytest.mark.parametrize("distribution", ["wheel", "sdist"])  # The sdist downloads a compiler.
def test_installation_runs_demo(
    distribution: str, request: pytest.FixtureRequest, clean: CleanEnvironment
) -> None:
    clean.install(request.getfixturevalue(distribution), WEAKLINK_NATIVE="must")
    assert clean.find_native_features() == set(NATIVE_FEATURES)
    clean.weaklink(*DEMO)
    clean.weaklink("docs", "manual")
    assert os.access(clean.directory / "manual/docs/examples/maelstrom/echo.py", os.X_OK)
    assert "ack-early" in clean.weaklink("list", "--bugs", "craq").stdout
    (changes,) = clean.directory.glob(f"venv/lib/*/site-packages/weaklink/{KERNEL_DIRECTORY}")
    subprocess.run(["diff", "--recursive", ROOT / KERNEL_DIRECTORY, changes], check=True)


def test_sdist_installs_as_pure_python_if_compiler_fails(
    sdist: Path, clean: CleanEnvironment
) -> None:
    clean.break_compiler()
    clean.install(sdist)
    assert not list(clean.directory.glob("venv/lib/*/site-packages/weaklink/**/*.so"))
    assert clean.find_native_features() == set()
    assert clean.weaklink(*DEMO).stderr.count("was not compiled during installation") == 1


def test_weaklink_native_decides_whether_a_failing_compiler_matters(
    sdist: Path, clean: CleanEnvironment
) -> None:
    clean.break_compiler()
    build = ("pip", "wheel", "--no-deps", "--no-cache-dir", sdist)
    required = clean.run(*build, WEAKLINK_NATIVE="must")
    assert required.returncode and "BuildError: cc " in required.stdout + required.stderr
    assert clean.run(*build, WEAKLINK_NATIVE="no").returncode == 0
    assert list(clean.directory.glob("weaklink-*-py3-none-any.whl"))


def test_editable_installation_rebuilds_only_a_damaged_binary(sdist: Path, tmp_path: Path) -> None:
    subprocess.run(["tar", "-xf", sdist, "--strip-components=1"], cwd=tmp_path, check=True)
    venv.create(tmp_path / ".venv", with_pip=True)

    def install() -> dict[Path, int]:
        command = [".venv/bin/python", ROOT / "scripts/install.py", "--no-deps", "-e", "."]
        subprocess.run(command, cwd=tmp_path, check=True)
        binaries = [*tmp_path.glob("checker/**/*.so"), *tmp_path.glob("harness/**/*.so")]
        return {path: path.stat().st_mtime_ns for path in binaries}

    before = install()
    damaged = min(before)
    damaged.write_bytes(b"")
    after = install()
    assert damaged.stat().st_size
    assert [path for path in before if before[path] != after[path]] == [damaged]
