"""Names from before version 0.1.0 cause an error that gives the new name."""

from dataclasses import dataclass
from typing import Any

import pytest

import weaklink
from weaklink import CasRegisterModel, LinearizabilityChecker
from weaklink.harness.base.errors import UserError
from weaklink.harness.base.renamed_members import (
    RENAMED_STATE_MACHINE_MEMBERS,
    reject_renamed_members,
)
from weaklink.nemesis.package import NemesisPackage


@pytest.mark.parametrize("bases", [(), (CasRegisterModel,)])
def test_model_with_old_members_is_rejected(bases: tuple[type, ...]) -> None:
    model = type("Old", bases, {"fs": {"read"}, "refused": lambda *_: None})()
    with pytest.raises(UserError, match="`fs` to `operations`, `refused` to `interpret_failure`"):
        LinearizabilityChecker(model)


def test_old_name_is_allowed_with_the_new_name_or_as_an_instance_attribute() -> None:
    class Both(CasRegisterModel):
        fs = operations = frozenset({"read"})

    @dataclass
    class WithField(CasRegisterModel):
        single: bool = True

    LinearizabilityChecker(Both())
    LinearizabilityChecker(WithField())


def test_state_machine_with_timer_method_is_rejected() -> None:
    node = type("Old", (weaklink.NodeStateMachine,), {"timer": lambda *_: ()})()
    with pytest.raises(UserError, match="`timer` to `on_timer`"):
        reject_renamed_members(node, RENAMED_STATE_MACHINE_MEMBERS)


def test_nemesis_with_old_members_is_rejected() -> None:
    nemesis: Any = type("Old", (), {"plan": lambda *_: ()})()
    with pytest.raises(UserError, match="`plan` to `plan_actions`"):
        NemesisPackage("old", nemesis, None, None)


def test_import_of_each_old_name_gives_an_exported_replacement() -> None:
    for old, new in weaklink._RENAMED.items():
        assert new in weaklink.__all__ and old not in weaklink.__all__
        with pytest.raises(ImportError, match=f"is now weaklink.{new};"):
            exec(f"from weaklink import {old}")
