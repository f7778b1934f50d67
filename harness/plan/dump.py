"""Write a plan as YAML that reads back as the same plan."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from hashlib import sha256
from typing import Any

from weaklink.harness.base.options import dump_options
from weaklink.harness.plan.fuzz_options import NO_FUZZ_OPTIONS
from weaklink.harness.plan.schema import Plan, PlanDocument

# The keys that a saved plan has only if they are in use.
_OMITTED_IF_EMPTY = (
    "excluded_episodes",
    "unavailable_episodes",
    "short_waits",
    "calibration",
    "burst_on_role_change",
    "pinned_clients",
    "route",
    "wait_until_ready",
    "refusals",
    "limits",
    "secrets",
)
_OMITTED_IF_NONE = ("rate", "recovery_time")
# The keys that do not change what a run with a random seed tests.
_LABEL_KEYS = ("name", "title", "description", "seed", "test_count")
# The mappings whose values are reasons, and therefore comments.
_REASON_KEYS = ("excluded_episodes", "unavailable_episodes")
_FUZZ_REASON_KEYS = ("excluded_faults", "excluded_features")
_DIGEST_LENGTH = 16  # Hexadecimal digits. A project has far too few plans for a collision.


def dump_plan(plan: Plan, *, compact: bool = False, for_display: bool = False) -> str:
    """Serialize a plan to YAML that loads back to an equal plan.

    Secrets keep their `${NAME}` variables; see `Plan.variables`.

    Args:
        plan: The plan.
        compact: Omit the title, the description and all default values.
        for_display: Omit the keys that are not meant for people. The plan may then be incomplete.
    """
    import yaml

    from weaklink.harness.plan.yaml_writer import FlowMapping, format_yaml

    document = _to_document(plan, compact=compact)
    ops = document.pop("ops", None)
    document = _to_yaml_data(document, plan.variables)
    generated_keys = [key for section in plan.sections for key in section.GENERATED_KEYS]
    generated = {key: document.pop(key) for key in generated_keys if key in document}
    footer = ""
    if generated and not for_display:  # They are too long for the Python emitter.
        fast_dumper = yaml.CSafeDumper if yaml.__with_libyaml__ else yaml.SafeDumper
        footer = yaml.dump(generated, Dumper=fast_dumper)
    if ops is not None:  # Last, and one per line.
        document["ops"] = [FlowMapping(_to_yaml_data(op, {})) for op in ops]
    return format_yaml(document, width=100, flow_style=None if compact else False) + footer


def digest_plan(plan: Plan) -> str:
    """Return a digest of what a plan means, apart from its seed.

    Comments, titles, reasons, the values of secrets, and top-level keys that have their default
    value do not affect it.
    """
    document = _to_yaml_data(_to_document(plan, compact=True), plan.variables)
    for key in _LABEL_KEYS:
        document.pop(key, None)
    for mapping, keys in ((document, _REASON_KEYS), (document.get("fuzz", {}), _FUZZ_REASON_KEYS)):
        for key in mapping.keys() & keys:
            mapping[key] = sorted(mapping[key])
    text = json.dumps([document, sorted(plan.pinned_fields)], default=str)
    return sha256(text.encode()).hexdigest()[:_DIGEST_LENGTH]


def _to_document(plan: Plan, *, compact: bool) -> dict[str, Any]:
    document = dump_options(plan, PlanDocument, omit_defaults=compact)
    if not compact:
        document["thresholds"] = dump_options(plan.thresholds, omit_defaults=False)
    omitted = [key for key in _OMITTED_IF_EMPTY if not getattr(plan, key)]
    omitted += [key for key in _OMITTED_IF_NONE if getattr(plan, key) is None]
    if plan.has_default_concurrency:  # With the key, the number would be the plan's own.
        omitted.append("concurrency")
    if plan.fuzz == NO_FUZZ_OPTIONS:
        omitted.append("fuzz")
    if compact:
        omitted += ["title", "description"]
    for key in omitted:
        document.pop(key, None)
    for section in plan.sections:
        document |= section.dump(compact=compact)
    return document


def stable_field_path(field: str) -> str:
    """Return a form of a plan field's dotted path that survives rewriting the plan.

    A fault's list index is removed, because shrinking reorders faults. All log patterns get the
    path ".logs", because a single pattern is saved as a list. The result is used in the keys of
    `Plan.variables`.

    >>> stable_field_path(".nemesis.3.command.1")
    '.nemesis.command.1'
    >>> stable_field_path(".system.logs.forbid.0"), stable_field_path(".rate")
    ('.logs', '.rate')
    """
    if re.search(r"\.logs(\.services\.[^.]+)?\.(forbid|allow)(\.\d+)?$", field):
        return ".logs"
    return re.sub(r"^\.nemesis\.\d+", ".nemesis", field)


def _to_yaml_data(value: Any, variables: Mapping[tuple[str, str], str], field: str = "") -> Any:
    """Convert part of a plan to plain data for a YAML file.

    A value that came from a variable is written as its original `${NAME}` text. `variables` maps
    `(field path, expanded value)` to that text, and `field` is the dotted path of `value` in the
    plan.

    Any other `${` is escaped as `$${`, so that it is not read back as a variable.
    """
    from weaklink.harness.plan.yaml_writer import QuotedString

    if isinstance(value, Mapping):
        return {str(k): _to_yaml_data(v, variables, f"{field}.{k}") for k, v in value.items()}
    if isinstance(value, (list, tuple)):
        return [_to_yaml_data(v, variables, f"{field}.{i}") for i, v in enumerate(value)]
    if written := variables.get((stable_field_path(field), str(value))):
        return QuotedString(written) if isinstance(value, str) else written
    if isinstance(value, str):
        return value.replace("${", "$${")
    return value
