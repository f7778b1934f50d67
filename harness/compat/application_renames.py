"""The deprecated spellings of programs, services, custom operations and properties.

Every path is anchored, so no rule reaches user data such as a JSON body or the environment.
All plans are matched against these rules, so a rule imports the request language when it applies.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from weaklink.harness.base.options import OptionError
from weaklink.harness.compat.rename_rules import (
    RenamedKey,
    RenamedValue,
    RenameRule,
    RenameScope,
    RewriteRule,
)
from weaklink.harness.plan.schema import OPERATIONS, PROGRAM
from weaklink.harness.plan.yaml_source import PlanNode

_PROGRAM_KEYS = {
    "ready": "healthcheck",
    "wait": "startup_timeout",
    "first": "bootstrap_node",
    "after": "post_start",
    "member": "peer_format",
    "separator": "peer_separator",
    "reach": "host_services",
    "refuses_root": "run_as_non_root",
}
_CLIENT_KEYS = {"does": "operations", "follow": "follow_redirects"}
_OUTCOME_KEYS = {"missing": "not_found_on", "refused": "fail_on"}
_HTTP_KEYS = {**_OUTCOME_KEYS, "value": "value_path", "keep": "capture"}
_TEXT_KEYS = {**_OUTCOME_KEYS, "answer": "response"}
_REQUEST_KEYS = {**_HTTP_KEYS, "at": "service"}
_QUERY_KEYS = {**_REQUEST_KEYS, "finds": "expect", "times": "occurs"}
_OCCURRENCES = {
    "once": "exactly_once",
    "at least once": "at_least_once",
    "at most once": "at_most_once",
}
_EMPTINESS = {"nothing": "empty", "something": "not_empty"}
_BOUNDS = {"at least": "min", "at most": "max"}
_PROPERTY_KINDS = frozenset({"always", "in the end", "eventually", "python"})
_NOT_A_DATABASE = frozenset({"command", "once", "oneshot", "sql", "run"})
_SERVICE_KEYS = ("nodes", "replicas", "depends_on", "logs")


def _rename_keys(
    scope: RenameScope, parent: str, keys: Mapping[str, str], *only: str
) -> Iterator[RenameRule]:
    for old, new in keys.items():
        path = f"{parent}.{old}" if parent else old
        yield RenamedKey(scope, path, new, is_setting=path in ("wait", "nodes"), only=only)


def is_movable_service_key(key: str | None) -> bool:
    """Return whether `key` is a service option that old plans could nest under a database.

    For example, `nodes` could be written as `postgres: {nodes: 3}`.
    """
    return key in _SERVICE_KEYS


def _hoist_service_keys(service: PlanNode) -> str | None:
    """Move options such as `nodes` from a service's database section up to the service.

    This upgrades the old form `postgres: {nodes: 3}` in place. Return a deprecation warning, or
    None if nothing was moved.
    """
    from weaklink.harness.client.requests import HTTP_METHODS

    if not isinstance(service.value, dict):
        return None
    if any(key in _NOT_A_DATABASE or key in HTTP_METHODS for key in service.value):
        return None
    moved = []
    for name, options in list(service.value.items()):
        if name not in _SERVICE_KEYS and isinstance(options.value, dict):
            for key in _SERVICE_KEYS:
                if key in options.value and key not in service.value:
                    service.value[key] = options.value.pop(key)
                    moved.append(f"`{key}` inside `{name}`")
    return f"{' and '.join(moved)} is deprecated; move it up to the service" if moved else None


def _name_property(entry: PlanNode) -> str | None:
    """Upgrade a property from the old form `- sentence: {...}` to `- name: sentence`.

    The entry is changed in place. Return a deprecation warning, or None if it is already current.
    """
    if not isinstance(entry.value, dict):
        return None
    name = entry.child("name")
    if name is not None and isinstance(name.value, str):
        # A `--set` with the old path has added the sentence to a property that is translated.
        body = entry.child(name.value)
        if body is None or not body.is_implicit or name.value in _PROPERTY_KINDS:
            return None
        _merge_override(entry, entry.value.pop(name.value))
    else:
        if not _is_keyed_by_sentence(entry):
            if name is None and (entry.path or ())[:1] == ("promises",):
                message = "expected one sentence with `always`, `in the end` or `python` indented"
                raise OptionError((), f"{message} under it, or a property with a `name`")
            return None
        ((sentence, body),) = entry.value.items()
        entry.value = {"name": PlanNode(sentence, body.location, path=body.path), **body.value}
    return "using a property's description as its key is deprecated; use `name: ...`"


def _is_keyed_by_sentence(entry: PlanNode) -> bool:
    """Return whether a property has the old form, in which its description is its only key."""
    if len(entry.value) != 1:
        return False
    ((key, body),) = entry.value.items()
    # A lone `always: {sql: ...}` is the current form without its name.
    return isinstance(body.value, dict) and (
        key not in _PROPERTY_KINDS or not _PROPERTY_KINDS.isdisjoint(body.value)
    )


def _merge_override(target: PlanNode, override: PlanNode) -> None:
    """Merge the values set by a `--set` flag into the plan mapping `target`, recursively."""
    for key, node in override.value.items():
        existing = target.child(key)
        if existing is not None and node.is_implicit and isinstance(existing.value, dict):
            _merge_override(existing, node)
        else:
            target.value[key] = node


def _quote_literal(finds: PlanNode) -> str | None:
    """Keep the old meaning of a query's deprecated `finds` value, which was a literal.

    `finds` has been renamed to `expect`, where mappings and certain words have special meanings.
    Such a value is therefore wrapped in `{equals: ...}`, in place.

    Returns a deprecation warning, or None if the value is unchanged.
    """
    from weaklink.apps.services.properties.syntax import find_similar_keyword

    is_mapping = isinstance(finds.value, dict)
    is_range = is_mapping and finds.value and finds.value.keys() <= _BOUNDS.keys()
    if is_range or not (is_mapping or find_similar_keyword(finds.value)):
        return None
    _wrap(finds, "equals")
    return "write this value as `expect: {equals: ...}`"


def _expect_each(query: PlanNode) -> str | None:
    """Upgrade a query's `expect: "{order.id}"` to `expect: {contains_each: "{order.id}"}`.

    The query is left unchanged if its request also contains a placeholder such as `{order.id}`.
    Returns a deprecation warning, or None if nothing was changed.
    """
    from weaklink.apps.services.properties.syntax import FIELD_REFERENCE
    from weaklink.harness.client.op_templates import COUNT_FIELD

    expect = query.child("expect")
    if expect is None or not isinstance(expect.value, str):
        return None
    reference = FIELD_REFERENCE.fullmatch(expect.value)
    request = {key: value for key, value in query.to_builtins().items() if key != "expect"}
    if reference is None or reference[2] == COUNT_FIELD or FIELD_REFERENCE.search(str(request)):
        return None
    _wrap(expect, "contains_each")
    return f'"{reference[0]}" is deprecated here; use {{contains_each: "{reference[0]}"}}'


def _drop_unused_times(query: PlanNode) -> str | None:
    """Remove the deprecated `times` key from a plan's query if the key has no effect.

    The key has already been renamed to `occurs`. That key is valid only together with `expect:
    {contains_each: ...}`, whereas old plans could use `times` in any query.

    Returns a deprecation warning, or None if nothing was removed.
    """
    occurs = query.child("occurs")
    expect = query.child("expect")
    if occurs is None or (occurs.path or ())[-1:] != ("times",):
        return None
    if expect is not None and expect.child("contains_each"):
        return None
    del query.value["occurs"]
    return "`times` has no effect in this query; remove it"


def _wrap(node: PlanNode, key: str) -> None:
    """Replace the node's value with the mapping `{key: value}`, in place."""
    node.value = {key: PlanNode(node.value, node.location, node.source_text, node.path)}
    node.source_text = ""


def _make_query_rules(query: str) -> Iterator[RenameRule]:
    """Yield the rules that upgrade old syntax in a property's query at the dotted path `query`."""
    yield RewriteRule(RenameScope.PLAN, f"{query}.finds", _quote_literal)
    yield from _rename_keys(RenameScope.PLAN, query, _QUERY_KEYS)
    yield from _rename_keys(RenameScope.PLAN, f"{query}.expect", _BOUNDS)
    for key, values in (("expect", _EMPTINESS), ("occurs", _OCCURRENCES)):
        for old, new in values.items():
            yield RenamedValue(RenameScope.PLAN, f"{query}.{key}", old, new)
    yield RewriteRule(RenameScope.PLAN, query, _expect_each)
    yield RewriteRule(RenameScope.PLAN, query, _drop_unused_times)


# These precede the rules for `logs`, which they may move.
SYSTEM_RENAMES: tuple[RenameRule, ...] = (
    *_rename_keys(RenameScope.SYSTEM, "", _PROGRAM_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "client", _CLIENT_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "join", _HTTP_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "post_start", _HTTP_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "client.http.*", _HTTP_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "client.http.*.#", _HTTP_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "client.text.*", _TEXT_KEYS, PROGRAM),
    *_rename_keys(RenameScope.SYSTEM, "client.text.*.#", _TEXT_KEYS, PROGRAM),
    RewriteRule(RenameScope.SERVICE, "", _hoist_service_keys),
    *_rename_keys(
        RenameScope.SERVICE, "", {"once": "oneshot", "nodes": "replicas", **_REQUEST_KEYS}
    ),
)

REQUEST_RENAMES: tuple[RenameRule, ...] = (
    *_rename_keys(RenameScope.WORKLOAD, "operations.*", _REQUEST_KEYS, OPERATIONS),
    *_rename_keys(RenameScope.WORKLOAD, "operations.*.#", _REQUEST_KEYS, OPERATIONS),
    RewriteRule(RenameScope.PLAN, "properties.*", _name_property),
    RenamedKey(RenameScope.PLAN, "properties.*.in the end", "eventually"),
    *_make_query_rules("properties.*.always"),
    *_make_query_rules("properties.*.eventually"),
)
