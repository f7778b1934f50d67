"""The example in the section "Adding a protocol" of apps/CONTRIBUTING.md."""

import struct
from typing import Any

import pytest

from apps.tests.support.conversations import Transcript
from tests.support.paths import ROOT
from weaklink.apps.intercept.protocols import connection
from weaklink.apps.intercept.protocols.registry import DECODERS


@pytest.mark.parametrize("chunk_size", [1, 100])
def test_example_needs_only_a_registry_entry(
    chunk_size: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    section = (ROOT / "apps/CONTRIBUTING.md").read_text().partition("## Adding a protocol")[2]
    module: dict[str, Any] = {}
    exec(section.split("```")[1].removeprefix("python"), module)
    monkeypatch.setattr(connection, "DECODERS", (*DECODERS, module["KafkaDecoder"]))
    requests = b"".join(
        struct.pack(">IHHIH3s", 13, key, 0, number, 3, b"app")
        for number, key in enumerate([18, 0, 1])
    )
    replies = b"".join(struct.pack(">II6x", 10, number) for number in (0, 2))
    transcript = Transcript().feed(
        (is_from_client, data[start : start + chunk_size])
        for is_from_client, data in ((True, requests), (False, replies))
        for start in range(0, len(data), chunk_size)
    )
    assert transcript.labels == ["ApiVersions", "Produce", "Fetch"]
    assert [event[1] for event in transcript.events if event[0] == "end"] == [
        "ApiVersions",
        "Fetch",
    ]
    assert transcript.to_server == requests
    assert transcript.to_client == replies
