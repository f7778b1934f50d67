"""Weaklink reads back each YAML file that it writes, with any text in it."""

from __future__ import annotations

from pathlib import Path
from random import Random

from msgspec.structs import replace

from tests.support.seeds import Seeds
from tests.support.texts import generate_text
from weaklink.harness.plan.dump import dump_plan
from weaklink.harness.plan.migration import FORMAT_VERSION, dump_saved_plan, read_plan_format
from weaklink.harness.plan.parser import PlanDraft, read_plan
from weaklink.harness.search.accepted_file import (
    AcceptedFile,
    CampaignFailure,
    load_accepted,
    save_accepted,
)


def test_saved_plan_is_read_back(seeds: Seeds, tmp_path: Path) -> None:
    path = tmp_path / "plan.yaml"
    for seed in seeds(40):
        rng = Random(seed)
        texts = [generate_text(rng) for _ in range(12)]
        source = {
            "system": {"name": "my:System", "list": texts[:4], "map": {texts[4]: texts[5]}},
            "workload": "register",
            "title": texts[6],
            "description": texts[7],
            "ops": [{"at": "1s", "client": 0, "f": "write", "key": texts[8], "value": texts[9]}],
        }
        plan = replace(PlanDraft(source).parse().require_valid(), path=path)
        path.write_bytes(dump_saved_plan(plan, texts[10]).encode())
        assert read_plan(path, environ={}) == plan
        assert read_plan_format(path) == FORMAT_VERSION
        path.write_bytes(dump_plan(plan, compact=True).encode())
        assert read_plan(path, environ={}) == replace(plan, title="", description="")


def test_accepted_file_is_read_back(seeds: Seeds, tmp_path: Path) -> None:
    path = tmp_path / "plan.accepted.yaml"
    for seed in seeds(10):
        rng = Random(seed)
        entries = tuple(
            CampaignFailure(
                signature=generate_text(rng),
                reason=f"{generate_text(rng)}.{generate_text(rng)}",
                cell=generate_text(rng),
            )
            for _ in range(15)
        )
        save_accepted(path, AcceptedFile(campaign_failures=entries))
        assert load_accepted(path).campaign_failures == entries


def test_argument_that_is_not_utf_8_is_saved_as_text(tmp_path: Path) -> None:
    path = tmp_path / "plan.accepted.yaml"
    reason = b"caf\xe9".decode(errors="surrogateescape")
    entry = CampaignFailure(signature="s", reason=reason)
    save_accepted(path, AcceptedFile(campaign_failures=(entry,)))
    assert load_accepted(path).select_entries()["s"].reason == "caf\ufffd"
