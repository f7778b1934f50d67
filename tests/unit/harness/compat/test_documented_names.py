"""The table of old names has every name that is still translated."""

from __future__ import annotations

from tests.support.paths import ROOT
from weaklink.harness.compat import plan_renames
from weaklink.harness.compat.rename_rules import RenamedComponent, RenamedKey, RenamedValue


def test_table_has_every_renamed_key_and_value() -> None:
    renames = []
    for rule in plan_renames.RENAMES:
        if isinstance(rule, RenamedKey):
            renames.append((rule.path.rpartition(".")[2], rule.new))
        elif isinstance(rule, RenamedValue | RenamedComponent):
            renames.append((rule.old, rule.new))

    lines = (ROOT / "docs/how-to/upgrade.md").read_text(encoding="utf-8").splitlines()
    rows = "".join(line for line in lines if line.endswith("| yes |"))
    assert [(old, new) for old, new in renames if f"`{old}` → `{new}`" not in rows] == []
