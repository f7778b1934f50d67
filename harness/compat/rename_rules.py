"""Translate deprecated spellings in a plan's YAML tree. The rules are in plan_renames.py.

A rule has a scope, which selects the mappings that it applies to, and a dotted path inside such a
mapping. In a path, `*` matches any key or list index, `#` matches any list index, `**` matches any
number of levels, and "" is the mapping itself. Scopes are processed in the order of `RenameScope`,
and the rules of one scope in table order, so a path spells its parent keys as earlier rules left
them.

Nodes are moved and never copied. They keep the line and the path at which the user wrote them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from msgspec import Struct

from weaklink.harness.base.errors import SourceLocation, ValidationIssue
from weaklink.harness.base.options import OptionCode, OptionError, format_path
from weaklink.harness.contracts.system import is_import_path
from weaklink.harness.plan.schema import (
    DEFAULT_SERVICE,
    IMPLIED_SYSTEMS,
    IMPLIED_WORKLOADS,
    OPERATIONS,
    PROGRAM,
    SERVICES,
)
from weaklink.harness.plan.tunables import (
    program_setting_names,
    setting_prefix,
    strip_service_prefix,
)
from weaklink.harness.plan.yaml_source import PlanNode


class RenameScope(Enum):
    """The mappings that a rule applies to."""

    PLAN = auto()  # The top level. `only` names systems.
    SERVICE = auto()  # Each entry of `system.services`.
    SYSTEM = auto()  # `system`, a service's program or database, and the `to` of an upgrade.
    WORKLOAD = auto()
    FAULT = auto()


class BaseRenameRule(Struct, frozen=True, kw_only=True):
    """The filters that every rule has.

    Attributes:
        only: The current names of the components that the rule applies to. If empty, it applies to
            all built-in components and to user-defined faults, which share the schedule options.
        systems: If not empty, the rule applies only in plans for these systems.
        workloads: If not empty, the rule applies only in plans with these workloads.
    """

    only: Collection[str] = ()
    systems: Collection[str] = ()
    workloads: Collection[str] = ()


class RenamedKey(BaseRenameRule, frozen=True):
    """The last key of `path` is now `new`. `convert` translates its scalar value, if given.

    The setting of the same name in `overrides` is renamed too, unless `is_setting` is false. A
    program's own settings appear there under names that the user chose.
    """

    scope: RenameScope
    path: str
    new: str
    convert: Callable[[Any], Any] | None = None
    is_setting: bool = True


class RenamedMessageKinds(BaseRenameRule, frozen=True):
    """The keys of the mapping at `path` are `tag` or `tag/operation`. `tags` maps old to new."""

    scope: RenameScope
    path: str
    tags: Mapping[str, str]


class RenamedValue(BaseRenameRule, frozen=True):
    """The string `old` at `path` is now `new`. With `in_text`, also as a word of a longer one."""

    scope: RenameScope
    path: str
    old: str
    new: str
    in_text: bool = False


class RenamedComponent(BaseRenameRule, frozen=True):
    """The system, workload or fault `old` is now called `new`."""

    scope: RenameScope
    old: str
    new: str


class RemovedOption(BaseRenameRule, frozen=True):
    """The key at `path` no longer exists, or no longer takes `value`. `hint` names what to use."""

    scope: RenameScope
    path: str
    hint: str
    value: str | None = None


class RewriteRule(BaseRenameRule, frozen=True):
    """A change of structure.

    `rewrite` modifies the node at `path` in place and returns the text of the warning, or returns
    None if the node is already in the current form. It must tolerate values of any type. It
    raises OptionError if the node is a malformed instance of the old form.
    """

    scope: RenameScope
    path: str
    rewrite: Callable[[PlanNode], str | None]


RenameRule = (
    RenamedKey | RenamedMessageKinds | RenamedValue | RenamedComponent | RemovedOption | RewriteRule
)


class _RenameTarget(NamedTuple):
    """A mapping that rules apply to. `setting_prefix` precedes its options in `overrides`."""

    name: str
    node: PlanNode
    setting_prefix: str | None = None


class PlanRenamer:
    """Applies rules to the tree of one plan, and collects warnings and errors.

    Errors are appended to `issues`, and deprecation warnings to `self.warnings`.
    """

    def __init__(
        self, rules: Sequence[RenameRule], root: PlanNode, issues: list[ValidationIssue]
    ) -> None:
        self.warnings: list[str] = []
        self._rules = rules
        self._root = root
        self._issues = issues
        self._override: Collection[SourceLocation] = ()

    def apply(self, *override: SourceLocation) -> None:
        """Replace all deprecated keys and values in the plan's YAML tree, in place.

        It is normally an error if a plan uses both the old and the new name of a key.

        Args:
            override: The source locations of the `--set` flags that were just applied. If such a
                flag uses the old name, there is no error, and the flag's value replaces the plan's
                value.
        """
        self._override = override
        # Most plans have no old keys, so skip those rules without matching their paths.
        keys = {str(key) for _, key, _ in _select(self._root, "**")}
        keys |= {strip_service_prefix(key) for key in keys}
        relevant = [
            rule
            for rule in self._rules
            if not isinstance(rule, RenamedKey) or rule.path.rpartition(".")[2] in keys
        ]

        for scope in RenameScope:
            rules = [rule for rule in relevant if rule.scope is scope]
            system = _component_name(self._root.child("system"), RenameScope.SYSTEM)
            workload = _component_name(self._root.child("workload"), RenameScope.WORKLOAD)
            rules = [rule for rule in rules if not rule.systems or system in rule.systems]
            rules = [rule for rule in rules if not rule.workloads or workload in rule.workloads]
            for rule in rules:
                if isinstance(rule, RenamedComponent):
                    self._rename_component(rule)
            for component in list(self._components(scope, system)):
                for rule in rules:
                    if _applies_to(rule, component.name):
                        self._apply_rule(rule, component)

    def _components(self, scope: RenameScope, system: str) -> Iterator[_RenameTarget]:
        """Yield the sections of the plan that rename rules with this scope apply to.

        For example, the scope FAULT yields each fault. `system` is the name of the plan's system.
        """
        root = self._root
        services = list(_select(root, "system.services.*")) if system == SERVICES else []
        if scope is RenameScope.PLAN:
            yield _RenameTarget(system, root)
        elif scope is RenameScope.SERVICE:
            yield from (
                _RenameTarget("", node, setting_prefix(str(key))) for _, key, node in services
            )
            has_requests = any(_select(root, "properties.#")) or (
                _component_name(root.child("workload"), RenameScope.WORKLOAD) == OPERATIONS
            )
            if has_requests and system != SERVICES and not is_import_path(system):
                # The system runs as a service, whose keys appear only in `overrides`.
                yield _RenameTarget(
                    "", PlanNode(None, root.location), setting_prefix(DEFAULT_SERVICE)
                )
        elif scope is RenameScope.SYSTEM:
            yield from (_RenameTarget(system, node, "") for _, _, node in _select(root, "system"))
            for _, key, node in services:
                yield from _service_components(
                    node, setting_prefix(str(key)), node.child("command") is not None
                )
            for fault in self._nodes(RenameScope.FAULT):
                upgrade = fault.child("to")
                if upgrade and services:  # It may change a program or a database.
                    yield from _service_components(upgrade, None, is_program=True)
                    yield from _service_components(upgrade, None, is_program=False)
                elif upgrade:
                    yield _RenameTarget(system, upgrade)
        else:
            yield from (
                _RenameTarget(_component_name(node, scope), node) for node in self._nodes(scope)
            )

    def _nodes(self, scope: RenameScope) -> list[PlanNode]:
        """Return the YAML nodes of the plan's system, workload or faults, as `scope` selects."""
        node = self._root.child("nemesis" if scope is RenameScope.FAULT else scope.name.lower())
        if node is None:
            return []
        return list(node.value) if isinstance(node.value, list) else [node]

    def _rename_component(self, rule: RenamedComponent) -> None:
        """Replace the deprecated name of a system, workload or fault, and record a warning."""
        for node in self._nodes(rule.scope):
            name = node.child(_name_key(rule.scope)) or node
            if name.value == rule.old:
                name.value = rule.new
                self._warn(name, f"`{rule.old}` is deprecated; use `{rule.new}`")

    def _apply_rule(self, rule: RenameRule, component: _RenameTarget) -> None:
        """Apply one deprecation rule to `component`, a section of the plan's YAML.

        If the rule renames a setting, the setting is also renamed in the plan's top-level
        `overrides` mapping.
        """
        if isinstance(rule, RenamedComponent):
            return
        for parent, key, node in list(_select(component.node, rule.path)):
            if isinstance(rule, RenamedKey):
                self._rename_key(parent, key, rule.new, rule.convert)
            elif isinstance(rule, RenamedMessageKinds):
                self._rename_message_kinds(node, rule.tags)
            elif isinstance(rule, RenamedValue):
                self._rename_value(node, rule)
            elif isinstance(rule, RewriteRule):
                self._rewrite(node, rule)
            elif rule.value is None or node.value == rule.value:
                del parent.value[key]
                subject = "this option" if rule.value is None else f"`{rule.value}`"
                self._fail(node, f"{subject} was removed; {rule.hint}", OptionCode.REMOVED_OPTION)

        settings = self._root.child("overrides")
        prefix = component.setting_prefix
        if isinstance(rule, RenamedKey) and rule.is_setting and settings and prefix is not None:
            if settings.child(prefix + rule.path) and not _is_shadowed(rule, component):
                self._rename_key(settings, prefix + rule.path, prefix + rule.new, rule.convert)

    def _rewrite(self, node: PlanNode, rule: RewriteRule) -> None:
        """Call a rule's rewrite function on a YAML node, and record its warning or error."""
        try:
            if message := rule.rewrite(node):
                self._warn(node, message)
        except OptionError as error:
            self._fail(node, error.message, error.code)

    def _rename_key(
        self, parent: PlanNode, old: str | int, new: str, convert: Callable[[Any], Any] | None
    ) -> None:
        """Rename a key of a YAML mapping, pass its value through `convert`, and record a warning.

        If the new key is present too, that is an error, unless a `--set` flag supplied the old key.
        """
        node = parent.value[old]
        existing = parent.child(new)
        if convert is not None and not isinstance(node.value, (dict, list)):
            node.value = convert(node.value)
            node.source_text = ""
        if existing is None:  # Keep the order of the keys.
            parent.value = {
                new if key == old else key: child for key, child in parent.value.items()
            }
        else:
            del parent.value[old]
            if node.location not in self._override or existing.location == node.location:
                message = f"`{old}` is the old name of `{new}`, which is set at {existing.location}"
                self._fail(node, message, OptionCode.DUPLICATE_KEY)
                return
            parent.value[new] = self._merge(existing, node)
        value = f": {str(node.value).lower()}" if convert and isinstance(node.value, bool) else ""
        self._warn(node, f"`{old}` is deprecated; use `{new}{value}`")

    def _rename_message_kinds(self, node: PlanNode, tags: Mapping[str, str]) -> None:
        for kind, _ in list(node.children()):
            tag, slash, operation = str(kind).partition("/")
            if tag in tags:
                self._rename_key(node, kind, tags[tag] + slash + operation, None)

    def _merge(self, existing: PlanNode, override: PlanNode) -> PlanNode:
        """Merge the value of a `--set` flag into an existing YAML node, and return the result."""
        if not override.is_implicit or not isinstance(existing.value, (dict, list)):
            return override
        for key, node in override.value.items():
            old = existing.child(key)
            if isinstance(existing.value, dict):
                existing.value[key] = self._merge(old, node) if old else node
            elif old is not None:
                existing.value[int(key)] = self._merge(old, node)
            else:
                message = f"the list has {len(existing.value)} entries, numbered from 0"
                self._fail(node, message, OptionCode.UNKNOWN_KEY)
        return existing

    def _rename_value(self, node: PlanNode, rule: RenamedValue) -> None:
        """Replace a deprecated word in a YAML string, and record a warning if it was present."""
        if not isinstance(node.value, str):
            return
        old = re.escape(rule.old)
        pattern = rf"(?<![\w-]){old}(?![\w-])" if rule.in_text else rf"\A{old}\Z"
        node.value, count = re.subn(pattern, rule.new, node.value)
        if count:
            self._warn(node, f"`{rule.old}` is deprecated; use `{rule.new}`")

    def _warn(self, node: PlanNode, message: str) -> None:
        self.warnings.append(f"{node.location}: {message}")

    def _fail(self, node: PlanNode, message: str, code: OptionCode) -> None:
        """Record a validation error at the place where `node` was written."""
        self._issues.append(
            ValidationIssue(node.location, format_path(node.path or ()), message, code)
        )


def _applies_to(rule: RenameRule, component_name: str) -> bool:
    if rule.only:
        return component_name in rule.only
    # The options of a user-defined system or workload can have any name.
    is_system_or_workload = rule.scope in (RenameScope.SYSTEM, RenameScope.WORKLOAD)
    return not (is_system_or_workload and is_import_path(component_name))


def _is_shadowed(rule: RenamedKey, component: _RenameTarget) -> bool:
    """Return whether a deprecated option name is also a setting of the user's program.

    `rule` renames an option, and `component` is the plan section that defines the program. Both the
    old and the new name are checked. If either matches, an entry with that name in the plan's
    `overrides` belongs to the program, and must not be renamed.
    """
    return not program_setting_names(component.node.to_builtins()).isdisjoint((rule.path, rule.new))


def _name_key(scope: RenameScope) -> str:
    return "fault" if scope is RenameScope.FAULT else "name"


def _component_name(node: PlanNode | None, scope: RenameScope) -> str:
    """Return the name of the system, workload or fault in a YAML node, or "" if it has none."""
    if node is None:
        return ""
    name = node.child(_name_key(scope)) or node
    if isinstance(name.value, str):
        return name.value
    implied = {RenameScope.SYSTEM: IMPLIED_SYSTEMS, RenameScope.WORKLOAD: IMPLIED_WORKLOADS}.get(
        scope, {}
    )
    return next((name for key, name in implied.items() if node.child(key)), "")


def _service_components(
    service: PlanNode, prefix: str | None, is_program: bool
) -> Iterator[_RenameTarget]:
    """Yield a service as a program, or else each of its entries as a possible database."""
    if is_program:
        yield _RenameTarget(PROGRAM, service, prefix)
    else:
        yield from (_RenameTarget(str(key), node, prefix) for _, key, node in _select(service, "*"))


def _select(node: PlanNode, path: str) -> Iterator[tuple[PlanNode, str | int, PlanNode]]:
    return _match(node, "", node, path.split(".") if path else [])


def _match(
    parent: PlanNode, key: str | int, node: PlanNode, parts: Sequence[str]
) -> Iterator[tuple[PlanNode, str | int, PlanNode]]:
    """Yield `(parent, key, node)` for each YAML node at or below `node` that matches `parts`.

    `parts` is the rest of a path pattern. "*" matches any key or index, "#" any list index, and
    "**" any number of levels.
    """
    if not parts:
        yield parent, key, node
    elif parts[0] in ("*", "**") or (parts[0] == "#" and isinstance(node.value, list)):
        if parts[0] == "**":
            yield from _match(parent, key, node, parts[1:])
        for child_key, child in node.children():
            yield from _match(node, child_key, child, parts if parts[0] == "**" else parts[1:])
    elif isinstance(node.value, dict) and parts[0] in node.value:
        yield from _match(node, parts[0], node.value[parts[0]], parts[1:])
