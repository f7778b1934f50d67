"""Tests that the queue process loses no packets, even without the privileges of root."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from weaklink.harness.drivers.live.platforms.capability_probe import search_path

pytestmark = [
    pytest.mark.live,
    pytest.mark.real,
    pytest.mark.needs("hosts: namespaces", "packet delay (NFQUEUE)"),
]


def run_in_user_namespace(check: str) -> None:
    script = Path(__file__).with_name("nfqueue_traffic.py")
    result = subprocess.run(
        ["unshare", "--map-root-user", "--net", sys.executable, "-P", str(script), check],
        capture_output=True,
        text=True,
        env={**os.environ, "PATH": search_path()},
    )
    assert (result.returncode, result.stderr) == (0, "")


def test_packets_pass_undelayed_when_the_netlink_buffer_is_full() -> None:
    run_in_user_namespace("overflow")


def test_waiting_packets_are_delivered_after_a_heal() -> None:
    run_in_user_namespace("heal")


def test_bulk_transfer_is_queued_without_segmentation() -> None:
    run_in_user_namespace("bulk")
