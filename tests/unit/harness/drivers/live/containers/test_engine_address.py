"""Which container engine Weaklink uses."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import InfrastructureError
from weaklink.harness.drivers.live.containers.engine import find_engine_address


def test_docker_host_overrides_the_context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    context = tmp_path / "contexts/meta" / hashlib.sha256(b"work").hexdigest()
    context.mkdir(parents=True)
    (context / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": "unix:///a"}}}))
    (tmp_path / "config.json").write_text('{"currentContext": "work"}')
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    assert find_engine_address() == "unix:///a"
    monkeypatch.setenv("DOCKER_HOST", "unix:///b")
    assert find_engine_address() == "unix:///b"


@pytest.mark.parametrize("address", ["tcp://example.com:2375", "ssh://example.com"])
def test_remote_engine_is_rejected(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", address)
    with pytest.raises(InfrastructureError) as raised:
        find_engine_address()
    assert raised.value.code == ErrorCode.ENGINE_UNAVAILABLE
