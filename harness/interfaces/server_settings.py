"""The settings in which a database server of a run differs from a stock server."""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Any, Protocol, runtime_checkable

from msgspec import Struct


class SettingReason(StrEnum):
    """Why a setting does not have the vendor's default.

    Attributes:
        ADDRESS: It names a node, or tells it where to listen or where its peers are.
        DIRECTORY: It keeps the server's files in the node's directory.
        CREDENTIALS: It restricts access to the processes of the run.
        REQUIRED: The server cannot run under Weaklink without it.
        WORKLOAD: A built-in workload needs it.
        TEST: It suits short tests of the database itself. Services never have such settings.
        PLAN: The plan asks for it.
    """

    ADDRESS = "address"
    DIRECTORY = "directory"
    CREDENTIALS = "credentials"
    REQUIRED = "required"
    WORKLOAD = "workload"
    TEST = "test"
    PLAN = "plan"

    @property
    def is_assigned(self) -> bool:
        """Whether Weaklink assigns this kind of server setting, so that a plan cannot set it.

        That applies to addresses, directories and credentials, which differ between nodes and runs.
        """
        return self in (SettingReason.ADDRESS, SettingReason.DIRECTORY, SettingReason.CREDENTIALS)


class ServerSetting(Struct, frozen=True):
    """One setting that a server is given.

    Attributes:
        name: The vendor's name for the setting.
        value: Its value. In results, it is None if it is assigned for each node and run.
        reason: Why it is set.
        section: Where it is set, such as "initdb", or "" for the server's main configuration.
    """

    name: str
    value: Any
    reason: SettingReason
    section: str = ""


class DatabaseSettings(Struct, frozen=True):
    """All settings that the nodes of one database are given.

    Attributes:
        database: The name of the database, such as "redis".
        settings: The settings. All others have the vendor's defaults.
        service: The name of the service, or "" if the plan's `system` is the database.
    """

    database: str
    settings: tuple[ServerSetting, ...]
    service: str = ""


@runtime_checkable
class ReportsSettings(Protocol):
    """A system that can list how its databases differ from stock servers."""

    def changed_settings(self) -> Sequence[DatabaseSettings]:
        """Return the settings of each database, without addresses, paths and passwords."""
        ...
