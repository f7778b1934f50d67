"""An installation hint uses only programs that exist, and survives a shell."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from weaklink.harness.base import install_hints
from weaklink.harness.base.install_hints import pip_install_command


@pytest.mark.parametrize(
    ("python", "written"),
    [
        ("{cwd}/.venv/bin/python", ".venv/bin/python"),
        ("{cwd}/python", "{cwd}/python"),
        ("/opt/my tools/python", "'/opt/my tools/python'"),
    ],
)
def test_pip_runs_in_the_current_interpreter(
    python: str, written: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(install_hints, "find_spec", lambda name: object())
    monkeypatch.setattr(sys, "executable", python.format(cwd=tmp_path))
    expected = f"{written.format(cwd=tmp_path)} -m pip install 'patroni[raft]'"
    assert pip_install_command("patroni[raft]") == expected


def test_environment_without_pip_uses_uv_or_installs_pip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "pip", None)
    monkeypatch.setattr(sys, "executable", "/opt/python")
    monkeypatch.setenv("PATH", str(tmp_path))
    assert pip_install_command("kazoo") == (
        "sh -c '/opt/python -m ensurepip && /opt/python -m pip install kazoo'"
    )
    (tmp_path / "uv").touch(mode=0o755)
    assert pip_install_command("kazoo") == "uv pip install --python /opt/python kazoo"
