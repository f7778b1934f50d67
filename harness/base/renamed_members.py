"""Detect user classes that still define a member under its name from before version 0.1.0.

Weaklink would ignore such a member and use the default, which can give a wrong verdict.
"""

from __future__ import annotations

from collections.abc import Mapping
from inspect import ismemberdescriptor

from weaklink.harness.base.errors import UserError

RENAMED_MODEL_MEMBERS = {
    "refused": "interpret_failure",
    "unfit": "validate_op",
    "lands": "resulting_state",
    "needs": "required_state",
    "of": "specialize",
    "relaxed": "relax",
    "show": "format_state",
    "why": "explain_illegal",
    "defines": "overrides",
    "fs": "operations",
    "noun": "state_noun",
    "refusals": "informative_errors",
    "owned": "takes_process",
    "keyed": "multi_key",
    "single": "single_key_model",
    "texts": "string_ops",
    "echoes": "echo_ops",
    "amounts": "increment_ops",
    "repeats": "ignored_result_ops",
}
RENAMED_STATE_MACHINE_MEMBERS = {"timer": "on_timer"}
RENAMED_NEMESIS_MEMBERS = {
    "plan": "plan_actions",
    "done": "complete_op",
    "needs": "required_actions",
    "asks": "required_operations",
}


def reject_renamed_members(instance: object, renamed: Mapping[str, str]) -> None:
    """Raise UserError if a user's class still uses an old name of a renamed member.

    `renamed` maps old method and attribute names to new ones. An old name is allowed if `instance`
    also has the new name. It is also allowed as the name of an instance attribute, of a slot, or of
    a class attribute that is None.
    """
    members = {
        name: member
        for cls in reversed(type(instance).__mro__[:-1])
        if not cls.__module__.startswith("weaklink.")
        for name, member in vars(cls).items()
    }
    old_names = [
        name
        for name, member in members.items()
        if name in renamed and member is not None and not ismemberdescriptor(member)
    ]
    attributes = getattr(instance, "__dict__", {}) if old_names else {}
    if renames := [
        f"`{old}` to `{renamed[old]}`"
        for old in old_names
        if old not in attributes and renamed[old] not in {*members, *attributes}
    ]:
        raise UserError(
            f"{type(instance).__name__} uses names that Weaklink no longer reads: rename "
            f"{', '.join(renames)} (see docs/how-to/upgrade.md)"
        )
