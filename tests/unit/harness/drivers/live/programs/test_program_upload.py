"""Tests of which files are uploaded to remote hosts, and of how nodes refer to them."""

from __future__ import annotations

import tarfile
from pathlib import Path
from typing import Any

import pytest

from tests.support.builders.programs import make_program
from weaklink.harness.drivers.live.programs.program_upload import UploadSelection
from weaklink.harness.interfaces.node_address import NodeAddress
from weaklink.systems.programs.program import ProgramSystem

FILES = (
    "app.py my.conf secret shop/api.py shop/.env shop/.git/config "
    "shop/env/pyvenv.cfg shop/env/bin/python"
)


@pytest.fixture(autouse=True)
def _enter_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for path in map(Path, FILES.split()):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    Path("shop/outside").symlink_to("../secret")
    Path("shop/inside").symlink_to(tmp_path / "shop/api.py")


def make_store(command: list[str], **options: Any) -> ProgramSystem:
    client = {"http": {"read": {"get": "/"}}}
    return make_program(1, command=[*command, "{client}"], client=client, **options)


@pytest.mark.parametrize(
    ("command", "options", "expected"),
    [
        (["python3", "app.py", "--config=my.conf"], {}, "app.py my.conf"),
        (["sh", "-c", "exec ./app.py <my.conf"], {}, "app.py my.conf"),
        (["/bin/sh", "/etc/passwd", "--name", "shop", "shop:80"], {}, ""),
        (["server", "my.conf"], {"files": {"my.conf": ""}}, ""),
        (["server"], {"init": ["./app.py"], "backup": ["cat", "my.conf"]}, "app.py my.conf"),
        (["server"], {"healthcheck": {"command": ["./app.py"]}}, ""),
        (["python3", "-m", "app"], {}, "app.py"),
        (["uvicorn", "shop.api:app"], {}, "shop/api.py shop/inside"),
        (["../app.py", ".env"], {"cwd": "shop"}, "app.py shop/.env shop/api.py shop/inside"),
        (["server", "shop/outside"], {}, "shop/outside"),
    ],
)
def test_archive_has_only_what_the_plan_names(
    command: list[str], options: dict[str, Any], expected: str, tmp_path: Path
) -> None:
    settings = make_store(command, **options).node_settings
    selection = UploadSelection({*settings.uploads, settings.cwd} - {""}, tmp_path / "run")
    selection.write_archive(tmp_path / "archive")
    with tarfile.open(tmp_path / "archive") as archive:
        names = sorted(f"/{entry.name}" for entry in archive if not entry.isdir())
        assert {entry.linkname for entry in archive if entry.issym()} <= {"api.py"}
    assert names == [str(tmp_path / name) for name in expected.split()]


def test_program_in_virtual_environment_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="virtual environment"):
        UploadSelection(make_store(["shop/env/bin/python"]).node_settings.uploads, tmp_path)


def test_remote_command_uses_uploads_and_keeps_absolute_paths(tmp_path: Path) -> None:
    node = NodeAddress("n1", "10.0.0.1", {"client": 7}, upload_directory="/up")
    spec = make_store(["python3", "/only/there.py", "-c=my.conf"]).launch(node, {"n1": node}, "/n1")
    assert spec.argv == ("python3", "/only/there.py", f"-c=/up{tmp_path}/my.conf", "7")
    assert spec.environment == {"PYTHONPATH": ""}
