"""The core's table of synonyms, which also serves apps/, has no unused entry."""

from __future__ import annotations

import re

import pytest

from weaklink.checker.lookup import list_model_names
from weaklink.harness.base.synonyms import SYNONYMS
from weaklink.harness.build.describe.plan_schema import format_plan_schema
from weaklink.harness.cli.app import app
from weaklink.harness.cli.definitions.maelstrom import maelstrom_app
from weaklink.nemesis.actions import COUNT_TARGETS, ROLE_TARGETS
from weaklink.nemesis.targets import OTHERS, PARTITION_SHAPES


@pytest.mark.slow
def test_every_standard_name_exists() -> None:
    names = set(re.findall(r'"([\w-]+)"', format_plan_schema()))
    names.update(list_model_names(), ROLE_TARGETS, COUNT_TARGETS, PARTITION_SHAPES, app.commands)
    names.add(OTHERS)
    for command in (*app.commands.values(), *maelstrom_app.commands.values()):
        for param in command.params:
            names.update([param.name, *param.opts])
    assert {entry.standard_name for entry in SYNONYMS} - names == set()
