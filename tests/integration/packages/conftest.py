from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.support.package_registry import LocalRegistry
from weaklink.harness.machine.installer.installation import CHANNEL_VARIABLE


@pytest.fixture(autouse=True)
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LocalRegistry:
    """Replace both registries and the user's cache with empty directories."""
    local = LocalRegistry(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv(CHANNEL_VARIABLE, local.channel.as_uri())
    monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(local.wheels))
    monkeypatch.delenv("PIP_EXTRA_INDEX_URL", raising=False)
    monkeypatch.delenv("PIP_CONSTRAINT", raising=False)
    monkeypatch.chdir(tmp_path)
    return local
