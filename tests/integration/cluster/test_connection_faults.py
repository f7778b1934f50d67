"""A reset of the connections between two services."""

import sys
from pathlib import Path

import httpx
import pytest

import weaklink
from weaklink import Cluster

PEER = [sys.executable, str(Path(__file__).with_name("socket_peer.py")), "{client}"]
PLAN = {"system": {"services": {"db": {"command": PEER}, "app": {"command": [*PEER, "{db}"]}}}}


def connect(cluster: Cluster, mode: str) -> None:
    httpx.get(f"{cluster.url('app')}/{mode}", timeout=60, trust_env=False)


def check_reset_needs_connection(cluster: Cluster) -> None:
    for _ in range(2):
        with pytest.raises(weaklink.FaultError, match="no open connection"):
            cluster.reset("app", "db")
        connect(cluster, "idle")
        assert cluster.reset("db").evidence == {"connections": 1}


@pytest.mark.live
def test_reset_needs_an_open_connection() -> None:
    with weaklink.start(PLAN, "driver=live") as cluster:
        check_reset_needs_connection(cluster)
