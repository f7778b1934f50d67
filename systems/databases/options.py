"""The options that all built-in databases have.

No module of options imports an adapter, so that validating a plan with `services` stays cheap.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta

from weaklink.harness.base.durations import SECOND
from weaklink.harness.base.options import OneOrMany, Options, PositiveDuration
from weaklink.harness.machine.installer.spec import VersionText, is_older_version

PositiveInt = Annotated[int, Meta(ge=1)]
NonNegativeInt = Annotated[int, Meta(ge=0)]
NOT_EMPTY = Meta(min_length=1)
SettingValue = bool | int | float | str


class DatabaseOptions(Options):
    """The options that all databases have.

    Attributes:
        version: The version to install and run. By default, the machine's own server runs.
        settings: Server settings, under the server's own names.
        timeout: The time limit of an operation.
        spellings: The equivalent requests among which clients choose for each operation, or `all`.
        tasks: More tasks for the `maintenance` fault and for `fuzz`, each with its statements in
            the database's own language. They must not change what the workload reads.
    """

    version: VersionText | None = None
    settings: Mapping[str, SettingValue] = {}
    timeout: PositiveDuration = 3 * SECOND
    spellings: OneOrMany[str] = ()
    tasks: Mapping[str, OneOrMany[str]] = {}

    def is_older_than(self, *release: int) -> bool:
        """Return whether `version` selects a release before this one.

        A partial version selects its newest match, and the machine's own server counts as current.
        """
        return is_older_version(self.version, release)

    def turns_off(self, setting: str) -> bool:
        """Return whether `settings` disables a Boolean setting, in any of the usual spellings."""
        return str(self.settings.get(setting)).lower() in ("false", "off", "no", "0")
