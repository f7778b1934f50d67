"""Optional packages add components to an extension point, but cannot replace any."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from weaklink.harness.base import extensions
from weaklink.harness.base.extensions import ExtensionPoint


@pytest.fixture(autouse=True)
def register_codecs(monkeypatch: pytest.MonkeyPatch) -> None:
    codecs = {"decode": "json:loads", "unused": "not_installed:name"}
    module = SimpleNamespace(__name__="example", CODECS=codecs)
    monkeypatch.setattr(extensions, "load_registrations", lambda: (module,))


def test_registered_components_follow_the_built_in_ones_and_are_imported_on_use() -> None:
    codecs = ExtensionPoint("CODECS", {"encode": "json:dumps"})
    assert list(codecs) == ["encode", "decode", "unused"]
    assert codecs["decode"] is json.loads
    assert not ExtensionPoint("OTHERS")


def test_duplicate_name_is_an_error() -> None:
    with pytest.raises(ValueError, match="'decode' is already registered, as json:load"):
        ExtensionPoint("CODECS", {"decode": "json:load"})
