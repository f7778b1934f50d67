"""Tests of the content-addressed code archives that are uploaded to remote hosts."""

from __future__ import annotations

import io
import subprocess
import sys
import zipfile
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from unittest.mock import Mock

import pytest

from weaklink.harness.base.errors import InfrastructureError, UserError
from weaklink.harness.drivers.live.platforms.ssh import code_archive, upload as ssh_upload
from weaklink.systems import REGISTRY

BUILD_SYSTEMS_SCRIPT = """
import sys
import weaklink.harness.run.node_main
import weaklink.harness.drivers.live.links.proxy_main
import weaklink.harness.drivers.live.platforms.ssh.remote_agent
from weaklink.harness.drivers.live.clocks import faketime
from weaklink.harness.drivers.live.platforms import capability_probe, host_files, port_reservation
from weaklink.harness.drivers.live.disks import file_damage, fuse, syscalls, tracked_disk, tracker
from weaklink.harness.drivers.live.platforms.ssh import nat
from weaklink.harness.build import components
from weaklink.harness.interfaces.driver import SystemSpec
for system in sys.argv[1:]:
    components.build_system(SystemSpec(system, 3, {}))
places = {m.__file__ for m in sys.modules.values() if getattr(m, "__file__", None)}
assert not any("site-packages" in place for place in places), places
"""


def unpack_archives(archives: tuple[code_archive.CodeArchive, ...], directory: Path) -> list[str]:
    """Unpack each archive into a subdirectory, and return their paths."""
    for archive in archives:
        with zipfile.ZipFile(io.BytesIO(archive.to_zip_bytes())) as file:
            file.extractall(directory / archive.name)
    return [str(directory / archive.name) for archive in archives]


def test_bare_python_runs_nodes_from_the_archives(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The archives for a custom system also contain the bundled systems."""
    source_dir = tmp_path / "mine"
    (source_dir / "sent_system").mkdir(parents=True)
    (source_dir / "sent_system/__init__.py").write_text("")
    (source_dir / "sent_system/main.py").write_text(
        "import sent_words\nfrom weaklink.harness.interfaces.system import plugin\n\n"
        "@plugin\ndef Own(nodes):\n    return sent_words.ToySystem(nodes)\n"
    )
    (source_dir / "sent_words.py").write_text(
        "from weaklink.systems.toy import ToySystem as ToySystem\n"
    )
    monkeypatch.syspath_prepend(str(source_dir))
    paths = unpack_archives(
        code_archive.build_agent_archives("sent_system.main:Own"), tmp_path / "there"
    )
    systems = sorted(set(REGISTRY) - {"maelstrom"})  # Maelstrom needs a user's program.
    process = subprocess.run(
        [sys.executable, "-S", "-P", "-c", BUILD_SYSTEMS_SCRIPT, *systems, "sent_system.main:Own"],
        env={"PYTHONPATH": ":".join(paths)},
        capture_output=True,
        text=True,
    )
    assert process.returncode == 0, process.stderr


def test_only_dask_workers_get_optional_packages_and_nobody_gets_their_tests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("systems/a.py", "extra/a.py", "extra/plans/a.yaml", "extra/tests/a.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "removed").symlink_to("nowhere")
    monkeypatch.setattr(code_archive, "_PACKAGE_DIR", tmp_path)
    monkeypatch.setattr(code_archive, "_is_user_module", lambda _: False)

    def list_files(archive: code_archive.CodeArchive) -> set[str]:
        paths = [path for _, path in archive.files if path.is_relative_to(tmp_path)]
        return {str(path.relative_to(tmp_path)) for path in paths}

    for_agents = list_files(code_archive.build_agent_archives("raft")[1])
    assert for_agents == {"systems/a.py"}
    for_workers = list_files(code_archive.build_full_archive())
    assert for_workers == {"systems/a.py", "extra/a.py", "extra/plans/a.yaml"}


def test_archive_name_is_derived_from_content(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / "own_module.py"
    monkeypatch.syspath_prepend(str(tmp_path))
    file.write_text("A = 1\n")
    packages, first = code_archive.build_agent_archives("own_module:A")
    assert code_archive.build_agent_archives("own_module:A") == (packages, first)
    assert (
        first.to_zip_bytes() == code_archive.build_agent_archives("own_module:A")[1].to_zip_bytes()
    )
    file.write_text("A = 2\n")
    packages_again, second = code_archive.build_agent_archives("own_module:A")
    assert packages_again == packages and second.name != first.name


def test_missing_custom_system_module_is_a_user_error() -> None:
    with pytest.raises(UserError, match="no module named 'no_such_module'; add its directory to"):
        code_archive.build_agent_archives("no_such_module:Factory")


def test_imported_module_that_was_deleted_is_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "kept.py").touch()
    for name in ("kept", "deleted"):
        spec = spec_from_file_location(name, tmp_path / f"{name}.py")
        assert spec
        monkeypatch.setitem(sys.modules, name, module_from_spec(spec))
    monkeypatch.setattr(code_archive, "_project_files", list)
    names = {name for name, _ in code_archive.build_full_archive().files}
    assert "kept.py" in names and "deleted.py" not in names


def test_nothing_is_uploaded_to_a_host_without_a_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    report = {"suffix": "", "cache": "", "there": [], "why": "OSError: set XDG_CACHE_HOME"}
    upload = Mock()
    monkeypatch.setattr(ssh_upload, "_find_python", lambda *_: ("python3", report))
    monkeypatch.setattr(ssh_upload, "_upload_archives", upload)
    with pytest.raises(InfrastructureError, match="no directory to upload the code to"):
        ssh_upload.install_archives("n1", Mock(), [code_archive.build_full_archive()], "")
    upload.assert_not_called()
