"""A bundle that release 0.1.0 packed opens, and replays identically if its guest does.

The archive has a bundle of commit dc507644e. Its kernel is a placeholder, and it lacks the plots
and nearly all files that the guest read, which take 30 MB. `guest.json` has what that release gave
to the guest, and the messages that the guest sent in a real replay.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.support.paths import ROOT, unpack_data
from weaklink.harness.base.exit_codes import EXIT_FAILED, EXIT_OK
from weaklink.harness.cli.main import main
from weaklink.harness.drivers.vm.machine import GuestExit, GuestJob, _list_kernel_arguments
from weaklink.harness.drivers.vm.protocol import GuestMessage, MessageKind
from weaklink.harness.replay.bundle import Bundle

pytestmark = pytest.mark.skipif(
    not (ROOT / "apps").exists(), reason="the plan has the keys of apps/, which is absent"
)
Output = pytest.CaptureFixture[str]


@pytest.fixture
def guest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Unpack the archive, and let a replay receive the recorded messages instead of booting."""
    unpack_data("bundle_format_1.tar.xz", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("GITHUB_STEP_SUMMARY", raising=False)
    recorded = json.loads(Path("guest.json").read_text())

    def run_guest(
        kernel: bytes, job: GuestJob, files: Any, receive: Callable[[GuestMessage], None], **_: Any
    ) -> GuestExit:
        for kind, payload, time, fingerprint in recorded["messages"]:
            receive(GuestMessage(kind, payload.encode("latin-1"), time, fingerprint))
        return GuestExit(None, (), "")

    monkeypatch.setattr("weaklink.harness.replay.guest_replay.run_guest", run_guest)
    return recorded


def test_guest_gets_the_same_job_and_kernel_arguments(guest: Any) -> None:
    job = Bundle(Path("split.zip")).recording.job
    assert msgspec.json.encode(job).decode() == guest["job"]
    assert _list_kernel_arguments(job) == guest["kernel_arguments"]


@pytest.mark.usefixtures("guest")
def test_contents_are_listed(capsys: Output) -> None:
    assert main(["pack", "split.zip", "--list"]) == EXIT_OK
    assert "/usr/share/zoneinfo/Etc/UTC" in capsys.readouterr().out


@pytest.mark.usefixtures("guest")
def test_replay_is_identical_and_the_run_can_be_checked(capsys: Output) -> None:
    assert main(["replay", "split.zip"]) == EXIT_FAILED
    assert "identical to the recording (240 lines, and every system call" in capsys.readouterr().out
    assert main(["check", "latest"]) == EXIT_FAILED
    assert "stale read, key 1" in capsys.readouterr().out


def test_replay_of_another_history_differs(guest: Any, capsys: Output) -> None:
    events = [message for message in guest["messages"] if message[0] == MessageKind.EVENT]
    guest["messages"].remove(events[-1])
    assert main(["replay", "split.zip"]) == EXIT_FAILED
    assert "differs from the recording" in capsys.readouterr().out
