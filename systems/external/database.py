"""The base class of the built-in databases, which derives their configuration from one list.

An adapter yields every setting that it gives a server, with the reason. `launch` renders that list,
and the results of a run report it, so the two cannot disagree.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Generic, TypeVar

from msgspec.structs import replace

from weaklink.harness.base.log import redact
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.contracts.external_system import (
    ExternalSystem,
    NodeAddress,
    NodeAddresses,
    database_password,
)
from weaklink.harness.contracts.server_settings import (
    DatabaseSettings,
    ServerSetting,
    SettingReason,
)
from weaklink.harness.contracts.system import all_node_ids
from weaklink.harness.history.node_state import NodeId
from weaklink.systems.external.database_options import DatabaseOptions

OptionsT = TypeVar("OptionsT", bound=DatabaseOptions)
# The section of the tables, queues and streams that Weaklink creates.
OBJECTS = "objects"


class BuiltInDatabase(ExternalSystem, Generic[OptionsT]):
    """A database that accepts `settings`, and reports how it differs from a stock server.

    Attributes:
        options: The plan's options.
        is_under_test: Whether the settings with the reason `TEST` apply. False for a service.
        serves_workload: Whether a built-in workload uses the database, and needs its tables.
    """

    is_under_test = True
    serves_workload = True
    plan_section = ""  # The section of the plan's `settings`.

    def __init__(self, nodes: int | Sequence[NodeId], options: OptionsT) -> None:
        """Store the options. `nodes` is the number of servers, or their names.

        Raises:
            OptionErrors: If `settings` has one that Weaklink assigns, such as the port.
        """
        super().__init__(nodes)
        self.options = options
        self.client_settings = replace(self.client_settings, timeout=options.timeout)
        self._password = database_password()
        if options.settings:
            raise_errors(self._find_assigned_settings())

    @abstractmethod
    def adapter_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> Iterable[ServerSetting]:
        """Yield the settings of `node`, except for the plan's `settings`. See `launch`."""

    def plan_settings(self, node: NodeId) -> Iterable[ServerSetting]:
        """Yield those of the plan's `settings` that apply to `node`."""
        return make_settings(SettingReason.PLAN, self.options.settings, self.plan_section)

    def option_setting(
        self, option: str, name: str, value: Any, *, stock: Any, section: str = ""
    ) -> Iterator[ServerSetting]:
        """Yield the setting `name` that `option` controls, unless `value` is the `stock` value."""
        if value != stock:
            is_default = getattr(self.options, option) == getattr(type(self.options)(), option)
            reason = SettingReason.TEST if is_default else SettingReason.PLAN
            yield ServerSetting(name, value, reason, section)

    def resolve_settings(
        self, node: NodeAddress, addresses: NodeAddresses, directory: str
    ) -> list[ServerSetting]:
        """Return the settings that `node` is given. Of two with one name, the later one applies."""
        settings = (
            *self.adapter_settings(node, addresses, directory),
            *self.plan_settings(node.name),
        )
        omitted = {
            SettingReason.TEST: not self.is_under_test,
            SettingReason.WORKLOAD: not self.serves_workload,
        }
        by_name = {(s.section, s.name): s for s in settings if not omitted.get(s.reason)}
        return [*by_name.values()]

    def changed_settings(self) -> Sequence[DatabaseSettings]:
        """Return the settings of all nodes, without addresses, paths and passwords."""
        addresses = self._example_addresses()
        settings = {
            (setting.section, setting.name): replace(setting, value=_reported_value(setting))
            for node in addresses.values()
            for setting in self.resolve_settings(node, addresses, "")
        }
        return [DatabaseSettings(self.name, tuple(settings.values()))]

    def _example_addresses(self) -> NodeAddresses:
        ports = self.node_settings.ports
        return {name: NodeAddress(name, "127.0.0.1", ports) for name in all_node_ids(self)}

    def _find_assigned_settings(self) -> Iterator[OptionError]:
        """Yield an error for each of the plan's `settings` that would replace an assigned one."""
        addresses = self._example_addresses()
        for setting in self.adapter_settings(addresses[self.nodes[0]], addresses, ""):
            is_in_plan = (
                setting.section == self.plan_section and setting.name in self.options.settings
            )
            if is_in_plan and setting.reason.is_assigned:
                message = f"Weaklink assigns the {setting.reason} of each node; remove this setting"
                yield OptionError(("settings", setting.name), message, OptionCode.CONFLICT)


def _reported_value(setting: ServerSetting) -> Any:
    if setting.reason.is_assigned:
        return None
    return redact(setting.value) if isinstance(setting.value, str) else setting.value


def make_settings(
    reason: SettingReason, values: Mapping[str, Any], section: str = ""
) -> list[ServerSetting]:
    """Return a setting for each of `values`, all with the same reason and section."""
    return [ServerSetting(name, value, reason, section) for name, value in values.items()]


def format_section(
    settings: Iterable[ServerSetting],
    section: str = "",
    *,
    true: str = "true",
    false: str = "false",
) -> dict[str, str]:
    """Return the values of one section as text, by name.

    `true` and `false` are the server's words for booleans, which YAML parses from on and yes too.

    >>> format_section(make_settings(SettingReason.PLAN, {"fsync": False, "n": 1}), false="off")
    {'fsync': 'off', 'n': '1'}
    """
    return {
        s.name: (true if s.value else false) if isinstance(s.value, bool) else str(s.value)
        for s in settings
        if s.section == section
    }


def nest_settings(values: Iterable[tuple[Sequence[str], Any]]) -> dict[str, Any]:
    """Build nested mappings from `(path, value)` pairs.

    >>> nest_settings([(["a", "b"], 1), (["a", "c"], 2)])
    {'a': {'b': 1, 'c': 2}}
    """
    root: dict[str, Any] = {}
    for (*parents, name), value in values:
        mapping = root
        for parent in parents:
            if not isinstance(mapping.get(parent), dict):
                mapping[parent] = {}
            mapping = mapping[parent]
        mapping[name] = value
    return root
