"""An unknown name gets the suggestion that the user meant, or none."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import pytest
import yaml

from weaklink.harness.base.errors import PlanError
from weaklink.harness.base.suggestions import find_suggestion
from weaklink.harness.build.build import load_built_plan


@pytest.mark.parametrize(
    ("name", "candidates", "expected"),
    [
        ("timeLimit", "title time_limit", "time_limit"),
        ("clock_bump", "bump-clock strobe-clock", "bump-clock"),
        ("gte", "get set", "get"),
        ("rn", "run", "run"),
        ("concurency", "concurrency", "concurrency"),
        ("postgresql", "postgres", "postgres"),
        ("mongo", "mongodb", "mongodb"),
        ("latency", "slow kill", "slow"),
        ("latency", "delay jitter", "delay"),
        ("--num-clients", "--concurrency --set", "--concurrency"),
    ],
)
def test_intended_name_is_suggested(name: str, candidates: str, expected: str) -> None:
    suggestion = find_suggestion(name, candidates.split())
    assert suggestion is not None
    assert suggestion.name == expected


@pytest.mark.parametrize(
    ("name", "candidates"),
    [
        ("duration", "description"),
        ("clients", "pinned_clients"),
        ("craq", "rq"),
        ("read_ratio", "cas_ratio put_ratio"),
        ("n4", "n1 n2 n3"),
        ("res", "reset restart"),
        ("freeze", "kill"),
        ("users", "set"),
        ("", "sends"),
    ],
)
def test_nothing_is_suggested_without_a_close_name(name: str, candidates: str) -> None:
    assert find_suggestion(name, candidates.split()) is None


@pytest.mark.parametrize(
    ("keys", "hint"),
    [
        ({"duration": "30s"}, "'time_limit'?"),
        ({"clients": 20}, "'concurrency'?"),
        ({"system": "zk"}, "'zookeeper'?"),
        ({"workload": "key-value"}, "'kv'?"),
        ({"nemesis": [{"fault": "freeze"}]}, "'pause'?"),
        ({"nemesis": [{"fault": "drop"}]}, "'packet' (with `loss`)?"),
        ({"nemesis": [{"type": "kill"}]}, "'fault'?"),
        ({"nemesis": [{"fault": "kill", "node": "n1"}]}, "'targets'?"),
        ({"nemesis": [{"fault": "kill", "start": "1s"}]}, "'at'?"),
        ({"nemesis": [{"fault": "kill", "targets": "secondary"}]}, "'follower'?"),
    ],
)
def test_plan_error_suggests_the_standard_name(
    keys: dict[str, Any], hint: str, tmp_path: Path
) -> None:
    path = tmp_path / "plan.yaml"
    path.write_text(yaml.safe_dump({"system": "raft", "workload": "register", **keys}))
    with pytest.raises(PlanError, match=re.escape(hint)):
        load_built_plan(path)
