"""The command-line flags that change a plan, such as `--seed` and `--set`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct

from weaklink.harness.base.errors import UserError
from weaklink.harness.base.options import OptionErrors, Options, convert_fields
from weaklink.harness.plan.parser import PlanDraft
from weaklink.harness.plan.ssh_target import mask_passwords
from weaklink.harness.plan.yaml_source import FieldOverride


class PlanOverrides(Struct, frozen=True):
    """The command-line flags that change a plan, as typed. None means not given."""

    driver: str | None = None
    seed: int | None = None
    time_limit: str | None = None
    test_count: int | None = None
    set_options: tuple[str, ...] = ()
    results_dir: Path = Path("results")
    hosts: str | None = None
    fuzz_targets: tuple[str, ...] = ()  # The arguments of `fuzz`, which generates a plan per seed.
    plot: bool = False
    accept_gaps: tuple[str, ...] = ()
    matrix: tuple[str, ...] = ()
    record: bool = False
    episodes: tuple[str, ...] = ()  # They are selected once `standard` has been expanded.

    def to_list(self) -> list[str | FieldOverride]:
        """Return these command-line flags as a list of changes to apply to a plan.

        `--set` comes first, so that dedicated flags such as `--seed` take precedence.
        """
        flags = (
            ("--driver", "driver", self.driver),
            ("--hosts", "hosts", self.hosts),
            ("--seed", "seed", self.seed),
            ("--time-limit", "time_limit", self.time_limit),
            ("--test-count", "test_count", self.test_count),
        )
        from_flags = [
            FieldOverride(mask_passwords(f"{flag} {value}"), field, str(value))
            for flag, field, value in flags
            if value is not None
        ]
        from_flags += [
            FieldOverride(f"--accept-gap {code}", "accept_gaps", code, appends=True)
            for code in self.accept_gaps
        ]
        return [*self.set_options, *from_flags]


def options_from_flags(
    set_options: Sequence[str],
    section: str,
    system: str = "toy",
    struct: type[Options] | None = None,
) -> dict[str, Any]:
    """Parse `--set section.option=value` flags into a dict of option values.

    This is for commands that take options but no plan file. `${NAME}` is not expanded.

    Args:
        set_options: The arguments of the flags.
        section: The part of a plan that the flags may change: "system" or "driver_options".
        system: The name of the system.
        struct: If given, each option is validated against this struct.

    Raises:
        UserError: If a flag is malformed, or sets anything outside of `section`.

    >>> options_from_flags(["system.session_timeout=5s"], "system", "zookeeper")
    {'session_timeout': '5s'}
    """
    options: dict[str, Any] = {}
    base = {"system": system, "workload": "register"}
    for text in set_options:
        parsed = PlanDraft(base, [text.replace("${", "$${")]).parse()
        parsed.require_valid()
        changed = parsed.tree.to_builtins().get(section)
        if not isinstance(changed, dict) or not text.partition("=")[0].count("."):
            raise UserError(f"--set {text}: expected {section}.OPTION=VALUE")
        changed.pop("name", None)
        if struct is not None:
            errors = convert_fields(struct, changed)[1]
            parsed.require_valid(OptionErrors(errors).with_path_prefix(section).errors)
        options |= changed
    return options
