"""The plan that the tests of `weaklink.start` use."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

SERVICE = str(Path(__file__).with_name("two_tier_service.py"))


def two_tier_plan(api_replicas: int = 1) -> dict[str, Any]:
    """Return a plan without a workload, in which the service `api` calls `db`."""
    db = {"command": [sys.executable, SERVICE, "{client}"], "healthcheck": {"get": "/"}}
    api = {**db, "command": [*db["command"], "{db}"], "replicas": api_replicas}
    return {"system": {"services": {"db": db, "api": api}}}


def bundled_zookeeper_plan(**options: str) -> dict[str, Any]:
    """Return a plan whose leader survives a busy machine, because an election drops all clients."""
    return {"system": {"name": "zookeeper", "election_timeout": "2s", **options}}
