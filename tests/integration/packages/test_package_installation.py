"""An installation is complete, or ends with one clear error and leaves nothing behind."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support.package_registry import LocalRegistry
from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.machine.installer.installation import CHANNEL_VARIABLE, Installation
from weaklink.harness.machine.installer.spec import format_packages

INSTALL_SCRIPT = """
import signal, sys
from weaklink.harness.machine.installer.installation import Installation
signal.signal(signal.SIGINT, signal.default_int_handler)
Installation(sys.argv[1:]).install()
"""
INSTALL_COMMAND = (sys.executable, "-c", INSTALL_SCRIPT)
BOTH_SOURCES = pytest.mark.parametrize(
    "source", ["", pytest.param("pypi:", marks=pytest.mark.slow)]
)


@pytest.fixture(autouse=True)
def publish_versions(registry: LocalRegistry) -> None:
    for version in ("1.1", "1.2", "1.10", "2.0"):
        registry.add_conda_package("store", version, {"bin/store": f"#!/bin/sh\necho {version}"})
        registry.add_wheel("store", version)


def run_store(installation: Installation) -> str:
    return subprocess.check_output([str(installation.find_program("store"))], text=True).strip()


@BOTH_SOURCES
@pytest.mark.parametrize(("wanted", "exact"), [("1.1", "1.1"), ("1", "1.10")])
def test_newest_match_is_installed_and_then_needs_no_registry(
    source: str, wanted: str, exact: str, registry: LocalRegistry, caplog: pytest.LogCaptureFixture
) -> None:
    installation = Installation([f"{source}store={wanted}"])
    installation.install()
    shutil.rmtree(registry.channel)
    shutil.rmtree(registry.wheels)
    installation.install()

    assert format_packages(installation.read_manifest()) == f"store {exact}"
    assert caplog.messages == [f"Installing {installation} into {installation.directory}"]


@BOTH_SOURCES
@pytest.mark.parametrize(
    ("package", "problem"),
    [
        ("store=3", "no store 3; the nearest versions are 1.2, 1.10, 2.0"),
        ("stroe", "no package stroe"),
    ],
)
def test_unknown_package_is_explained(source: str, package: str, problem: str) -> None:
    installation = Installation([source + package])
    with pytest.raises(UserError, match=problem):
        installation.install()
    assert not installation.directory.exists()


@pytest.mark.slow
@BOTH_SOURCES
def test_unreachable_registry_is_not_taken_for_an_unknown_version(
    source: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        url = f"http://me:hunter2@127.0.0.1:{refusing.getsockname()[1]}/mirror"
        monkeypatch.setenv(CHANNEL_VARIABLE, url)
        monkeypatch.setenv("PIP_INDEX_URL", url)
        monkeypatch.delenv("PIP_NO_INDEX")
        with pytest.raises(InfrastructureError, match=r"cannot be reached .*refused") as raised:
            Installation([f"{source}store=3"]).install()
    assert raised.value.code == ErrorCode.INSTALL_FAILED
    assert "hunter2" not in str(raised.value)


@pytest.mark.slow
@BOTH_SOURCES
def test_full_disk_is_named_and_freed(source: str, registry: LocalRegistry) -> None:
    registry.add_conda_package("big", "1", {"data": "\n" * 4_000_000})
    registry.add_wheel("big", "1", padding=4_000_000)
    Path("cache").mkdir()
    shell = ["unshare", "--map-root-user", "--mount", "sh", "-c"]
    mount = "mount -t tmpfs -o size=3m tmpfs cache"
    if subprocess.run([*shell, mount], capture_output=True).returncode:
        pytest.skip("a small file system needs a mount namespace")

    script = f'{mount}; "$@"; find cache -type f -size +100k'
    command = [*shell, script, "sh", *INSTALL_COMMAND, f"{source}big"]
    result = subprocess.run(command, capture_output=True, text=True)
    assert "packages is full; free some space" in result.stderr
    assert result.stdout == ""


def test_installation_that_pip_diverts_is_not_complete(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_TARGET", str(tmp_path / "elsewhere"))
    with pytest.raises(InfrastructureError, match="pip installed nothing"):
        Installation(["pypi:store"]).install()


def test_unusable_cache_is_explained() -> None:
    Path("cache").touch()
    with pytest.raises(InfrastructureError, match="set XDG_CACHE_HOME"):
        Installation(["store"]).install()


def test_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "rattler", None)
    with pytest.raises(InfrastructureError, match=r"weaklink\[versions\].*py-rattler"):
        Installation(["store"]).install()


def test_remains_of_a_killed_installation_are_replaced() -> None:
    installation = Installation(["store=1.2"])
    (installation.conda_prefix / "bin").mkdir(parents=True)
    (installation.conda_prefix / "bin/store").write_text("#!/bin")
    (installation.directory / "manifest.json").write_text('[{"name": "st')
    installation.install()
    assert run_store(installation) == "1.2"


@pytest.mark.parametrize(
    "damage",
    [
        ": > conda/bin/store",
        "rm conda/bin/store",
        "chmod -x conda/bin/store",
        r"printf '#!/bin/sh\necho 2.0' > conda/bin/store; touch -t 200102030405 conda/bin/store",
        "ln -sf /bin/sh conda/bin/store",
        ": > inventory.json",
    ],
)
def test_damaged_installation_is_an_error(damage: str) -> None:
    installation = Installation(["store=1.2"])
    installation.install()
    subprocess.run(damage, shell=True, check=True, cwd=installation.directory)
    with pytest.raises(InfrastructureError, match=damage.split()[-1]) as raised:
        installation.install()
    assert raised.value.code == ErrorCode.INSTALL_FAILED


def test_new_modification_times_and_added_files_are_not_damage() -> None:
    installation = Installation(["store=1.2"])
    installation.install()
    (installation.conda_prefix / "bin/store").touch()
    (installation.conda_prefix / "store.log").touch()
    installation.install()
    assert run_store(installation) == "1.2"


class HeldDownload:
    """Lets a test act while a package is being downloaded."""

    def __init__(self) -> None:
        self.started = threading.Event()
        self.released = threading.Event()


@pytest.fixture
def download(registry: LocalRegistry, monkeypatch: pytest.MonkeyPatch) -> Iterator[HeldDownload]:
    held = HeldDownload()

    class HoldingHandler(SimpleHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path.endswith(".tar.bz2"):
                held.started.set()
                held.released.wait()
            super().do_GET()

    handler = partial(HoldingHandler, directory=str(registry.channel.parent))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        monkeypatch.setenv(CHANNEL_VARIABLE, f"http://127.0.0.1:{server.server_port}/channel")
        yield held
        held.released.set()
        server.shutdown()


def start_installing() -> subprocess.Popen[str]:
    return subprocess.Popen([*INSTALL_COMMAND, "store=1.2"], stderr=subprocess.PIPE, text=True)


@pytest.mark.slow
def test_interrupted_installation_leaves_nothing(download: HeldDownload) -> None:
    with start_installing() as process:
        download.started.wait()
        process.send_signal(signal.SIGINT)
        process.communicate()
    installation = Installation(["store=1.2"])
    assert not installation.directory.exists()

    download.released.set()
    installation.install()
    assert run_store(installation) == "1.2"


@pytest.mark.slow
@pytest.mark.parametrize("is_first_killed", [False, True])
def test_second_process_waits_for_the_installer_of_the_first(
    download: HeldDownload, is_first_killed: bool
) -> None:
    with start_installing() as first:
        download.started.wait()
        if is_first_killed:
            first.kill()
            first.wait()
        with start_installing() as second:
            assert second.stderr
            first_line = second.stderr.readline()
            download.released.set()
            rest = second.stderr.read()

    assert first_line.startswith("Waiting for another process")
    assert ("Installing" in rest) == is_first_killed
    assert second.returncode == 0
    assert run_store(Installation(["store=1.2"])) == "1.2"
