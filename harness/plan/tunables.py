"""Find and override the numeric settings of a system by name.

Settings are the system's options, including defaults, and the named numbers in a program's command,
environment and configuration files. A service's settings are prefixed with its name, as in `api
--batch-size`. A plan's `overrides` assigns them new values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from math import inf
from pathlib import PurePath
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos, parse_duration
from weaklink.harness.plan.schema import DEFAULT_SERVICE, PROGRAM, SETTING_PATTERN

SettingValue = int | float | str  # A string is a duration with a unit.
SystemOptionValues = Mapping[str, Any]
# Returns the default options of the named system.
DefaultsLookup = Callable[[str], SystemOptionValues]
SettingTransform = Callable[[str, SettingValue], SettingValue]

REPLICAS = "replicas"  # The option of a service that sets its number of nodes.
# A program's own setting takes precedence over these options, if it has the same name.
_SHADOWED_OPTIONS = frozenset(("startup_timeout", REPLICAS))
SCRIPT_SUFFIXES = frozenset(
    (".py", ".js", ".mjs", ".ts", ".rb", ".pl", ".php", ".lua", ".sh", ".jar")
)
_ARG_SEPARATOR = "\0"  # Joins the arguments of a command into one string.
_NAMED_NUMBER = re.compile(
    r"(?<![\w.-])(-{0,2}[A-Za-z][\w.-]*)([\"']? *[=:] *[\"']?| +|\0)"
    rf"(\d{{1,3}}(?:_\d{{3}}){{1,3}}|{SETTING_PATTERN})(?![\w.:{{/-]|,\d)"
)
_SOURCE_CONSTANT = re.compile(
    r"\b(\w+)[\"']? *(?::[\w ]{1,80})?= *(\d[\d_]{0,11}(?:\.\d+)?)(?: *\* *(\w+))?"
)
# These patterns match normalized names, in which `snapCount` is "snap count".
_DURATION_NAME = re.compile(
    r"timeout|interval|heartbeat|(?<!\bre)lease|(?<!\bs)election|\b(ttl|tick(?!et))|period|delay"
    r"|expir|millis|\bms$"
)
_MILLISECONDS_NAME = re.compile(r"millis|\bms$")
_THRESHOLD_NAME = re.compile("snapshot|snap ?count|compact|checkpoint|batch")
_LIMIT_NAME = re.compile(  # Lowering these may lose data or stop the system.
    r"timeout|deadline|keep|retain|retention|limit|byte|max(?! ?batch)|expir|(?<!\bre)lease"
    r"|\b(ttl|age|[kmg]i?b|rate|queue|buffer|capacity|memory)\b"
)
_NON_QUANTITY_NAME = re.compile(r"port$|\b(port|listen|id|version|mode|seed|quorum)\b")


def find_settings(
    system: str, options: SystemOptionValues, defaults: DefaultsLookup
) -> dict[str, SettingValue]:
    """Return the numeric settings of a system that a plan can override, by name.

    They include its options and the named numbers in a program's command line. A name that occurs
    with different values is omitted. `defaults` returns the default options of a system, given its
    name.

    >>> command = ["./kv", "--port", "{client}", "--batch=64", "--lease", "0.5"]
    >>> find_settings("program", {"command": command}, lambda name: {"timeout": "1s"})
    {'timeout': '1s', '--batch': 64, '--lease': 0.5}
    """
    found: dict[str, set[SettingValue]] = {}

    def record(setting: str, value: SettingValue) -> SettingValue:
        found.setdefault(setting, set()).add(value)
        return value

    _map_settings(system, options, defaults, record)
    return {setting: values.pop() for setting, values in found.items() if len(values) == 1}


def override_settings(
    system: str,
    options: SystemOptionValues,
    defaults: DefaultsLookup,
    overrides: SystemOptionValues,
) -> SystemOptionValues:
    """Return `options` with each setting in `overrides` changed to its new value.

    `options` belong to the system named `system`. `defaults` returns the default options of a
    system, given its name.

    >>> options = {"command": ["./kv", "--batch", "64"]}
    >>> override_settings("program", options, lambda name: {}, {"--batch": 2})
    {'command': ['./kv', '--batch', '2']}
    """
    return _map_settings(
        system, options, defaults, lambda setting, value: overrides.get(setting, value)
    )


def program_setting_names(options: object) -> set[str]:
    """Return the names of the settings in a program's command, environment and files."""
    if not isinstance(options, Mapping) or "command" not in options:
        return set()
    own = {key: options[key] for key in ("command", "environment", "files") if key in options}
    return set(find_settings(PROGRAM, own, lambda name: {}))


def setting_prefix(service: str) -> str:
    """Return the prefix for a service's settings in `overrides`, such as "api ".

    It is "" for the implicit service of a plan with a single program.
    """
    return "" if service == DEFAULT_SERVICE else f"{service} "


def strip_service_prefix(name: str) -> str:
    """Remove the service from a setting's name: "api --batch" becomes "--batch"."""
    return name.rpartition(" ")[2]


def is_threshold(name: str) -> bool:
    """Guess from a setting's name whether it only controls batching or snapshot frequency.

    Any value of such a setting should be safe, so the fuzzer may change it.

    >>> [is_threshold(name) for name in ("snapCount", "--max-batch", "snapshot_timeout", "quorum")]
    [True, True, False, False]
    """
    normalized = _normalize_name(name)
    return bool(_THRESHOLD_NAME.search(normalized)) and not (
        _LIMIT_NAME.search(normalized) or _NON_QUANTITY_NAME.search(normalized)
    )


def is_in_ms(name: str) -> bool:
    """Return whether a setting's name indicates milliseconds."""
    return bool(_MILLISECONDS_NAME.search(_normalize_name(name)))


def infer_duration(name: str, value: SettingValue) -> Nanos:
    """Interpret a setting as a duration in nanoseconds, or return 0 if it is not one.

    If neither the name nor the value has a unit, a number below 30 is taken as seconds, one of at
    least ten million as nanoseconds, and any other as milliseconds.

    >>> settings = {"ping": "100ms", "--lease": 0.5, "tickTime": 2000}
    >>> [infer_duration(name, value) // MS for name, value in settings.items()]
    [100, 500, 2000]
    """
    normalized = _normalize_name(name)
    if isinstance(value, str):
        with suppress(ValueError):  # An out-of-range duration means "never".
            return parse_duration(value)
        return 0
    if not (_DURATION_NAME.search(normalized) and 0 < value < inf) or _NON_QUANTITY_NAME.search(
        normalized
    ):
        return 0
    if is_in_ms(name) or "sec" in normalized:
        return round(value * (MS if is_in_ms(name) else SECOND))
    return round(value * (SECOND if value < 30 else MS if value < 10 * MS else 1))


def find_source_durations(source: str) -> Iterator[Nanos]:
    r"""Yield the durations that `source` assigns to named constants, in nanoseconds.

    >>> source = "LEASE = 0.5\nPORT = 80\nELECTION: int = 20 * MS"
    >>> [time // MS for time in find_source_durations(source)]
    [500, 20]
    """
    for name, number, unit in _SOURCE_CONSTANT.findall(source):
        value = float(number.replace("_", ""))
        unit_ns = {"MS": MS, "SECOND": SECOND}.get(unit)
        if time := round(value * unit_ns) if unit_ns else infer_duration(name, value):
            yield time


def _map_settings(
    system: str,
    options: SystemOptionValues,
    defaults: DefaultsLookup,
    transform: SettingTransform,
    name_prefix: str = "",
) -> SystemOptionValues:
    """Return a copy of a system's options with `transform` applied to each numeric setting.

    `transform(name, value)` returns the new value. Settings include default options, and the named
    numbers in a program's command, environment and files.
    """

    def map_scalar(key: str, value: Any) -> Any:
        if isinstance(value, bool) or not isinstance(value, int | float | str):
            return value
        if not isinstance(value, str):
            return transform(name_prefix + key, value)
        if not re.fullmatch(SETTING_PATTERN, value):
            return value
        new = transform(name_prefix + key, old := _parse_value(value))
        return value if new == old else str(new)

    def map_text(text: str, *, is_command: bool = False) -> str:
        def map_match(item: re.Match[str]) -> str:
            is_flag = item[1].startswith("-") or item[2].strip(f" {_ARG_SEPARATOR}")
            if is_command and not is_flag:  # In `batch.py 7000`, the number has no name.
                return item[0]
            number = item[3].replace("_", "")
            return (
                item[0]
                if (new := map_scalar(item[1], number)) == number
                else item[1] + item[2] + new
            )

        return _NAMED_NUMBER.sub(map_match, text)

    def map_service(service_name: str, service: Any) -> Any:
        spec = {service: {}} if isinstance(service, str) else service
        prefix = setting_prefix(service_name)
        if "command" in spec:
            return _map_settings(PROGRAM, spec, defaults, transform, prefix)
        changed = {
            key: _map_settings(key, value or {}, defaults, transform, prefix)
            if defaults(key)
            else value
            for key, value in spec.items()
        }
        if type(spec.get(REPLICAS)) is int:
            changed[REPLICAS] = transform(prefix + REPLICAS, spec[REPLICAS])
        return changed

    def map_option(key: str, value: Any) -> Any:
        if system == PROGRAM and key == "command" and isinstance(value, list | tuple):
            args = (str(arg) if type(arg) is int else arg for arg in value)
            return map_text(_ARG_SEPARATOR.join(args), is_command=True).split(_ARG_SEPARATOR)
        if system == PROGRAM and key == "files":
            return {
                f: item if PurePath(f).suffix in SCRIPT_SUFFIXES else map_text(item)
                for f, item in value.items()
            }
        if key == "services":
            return {
                service_name: map_service(service_name, service)
                for service_name, service in value.items()
            }
        if key in ("environment", "settings"):
            return {inner_key: map_scalar(inner_key, item) for inner_key, item in value.items()}
        if key in _SHADOWED_OPTIONS and key in program_setting_names(options):
            return value
        new = map_scalar(key, value)
        is_seconds = isinstance(new, str) and new != value and value.endswith("s")
        return _parse_value(new) if is_seconds else new  # A plan writes `timeout: 2`.

    changed = dict(options)
    for key, value in {**defaults(system), **options}.items():
        with suppress(AttributeError, TypeError):  # Validation reports wrong types later.
            if (new := map_option(key, value)) != value:
                changed[key] = new
    return changed


def _normalize_name(name: str) -> str:
    """Return a setting's name as lowercase words, without the service prefix."""
    spaced = re.sub("(?<=[a-z])(?=[A-Z])", " ", strip_service_prefix(name))
    return " ".join(re.findall("[a-z]+", spaced.lower()))


def _parse_value(text: str) -> SettingValue:
    return text if text.endswith("s") else float(text) if "." in text else int(text)
