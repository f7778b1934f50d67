"""Which container engine Weaklink uses."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path

import pytest

from weaklink.apps.codes import AppErrorCode
from weaklink.apps.compose.containers.engine_address import EngineAddress, find_engine_address
from weaklink.harness.base.errors import InfrastructureError


def test_docker_host_overrides_the_context(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    context = tmp_path / "contexts/meta" / hashlib.sha256(b"work").hexdigest()
    context.mkdir(parents=True)
    (context / "meta.json").write_text(json.dumps({"Endpoints": {"docker": {"Host": "unix:///a"}}}))
    (tmp_path / "config.json").write_text('{"currentContext": "work"}')
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT"):
        monkeypatch.delenv(name, raising=False)
    assert find_engine_address().url == "unix:///a"
    monkeypatch.setenv("DOCKER_HOST", "unix:///b")
    assert find_engine_address().url == "unix:///b"


def test_unknown_context_is_not_replaced_by_another_engine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DOCKER_HOST", raising=False)
    monkeypatch.setenv("DOCKER_CONTEXT", "misspelled")
    with pytest.raises(InfrastructureError, match="misspelled"):
        find_engine_address()


@pytest.mark.parametrize(
    "url", ["tcp://example.com:2375", "ssh://localhost@example.com", "tcp://127.0.0.1.example.com"]
)
def test_other_machine_must_be_named(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_HOST", url)
    monkeypatch.setenv("WEAKLINK_REMOTE_ENGINE", "tcp://staging:2375")
    with pytest.raises(InfrastructureError, match="another machine") as raised:
        find_engine_address()
    assert raised.value.code == AppErrorCode.ENGINE_UNAVAILABLE
    monkeypatch.setenv("WEAKLINK_REMOTE_ENGINE", url)
    assert find_engine_address().url == url


@pytest.mark.parametrize("url", ["tcp://127.0.0.1:2376", "tcp://localhost", "tcp://[::1]:2376"])
def test_loopback_needs_no_consent(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in {"HOST": url, "TLS_VERIFY": "1", "CERT_PATH": "/certs"}.items():
        monkeypatch.setenv(f"DOCKER_{name}", value)
    assert find_engine_address() == EngineAddress(url, "/certs")
    assert find_engine_address().open_url().endswith(":2376")
