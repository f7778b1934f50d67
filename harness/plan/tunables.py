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

    _SettingMapper(defaults, record).map_system(system, options)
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
    return _SettingMapper(defaults, overrides.get).map_system(system, options)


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
    is_duration = _DURATION_NAME.search(normalized) and not _NON_QUANTITY_NAME.search(normalized)
    if not is_duration or not 0 < value < inf:
        return 0
    if is_in_ms(name):
        return round(value * MS)
    if "sec" in normalized or value < 30:
        return round(value * SECOND)
    return round(value * MS) if value < 10_000_000 else round(value)


def find_source_durations(source: str) -> Iterator[Nanos]:
    r"""Yield the durations that `source` assigns to named constants, in nanoseconds.

    >>> source = "LEASE = 0.5\nPORT = 80\nELECTION: int = 20 * MS"
    >>> [time // MS for time in find_source_durations(source)]
    [500, 20]
    """
    for name, number, unit in _SOURCE_CONSTANT.findall(source):
        value = float(number.replace("_", ""))
        unit_ns = {"MS": MS, "SECOND": SECOND}.get(unit)
        duration = round(value * unit_ns) if unit_ns else infer_duration(name, value)
        if duration:
            yield duration


class _SettingMapper:
    """Applies a function to each numeric setting of a system.

    Args:
        defaults: Returns the default options of a system, which are settings too.
        transform: Returns the new value of a setting, given its name and its value.
        name_prefix: Precedes the names of the settings, to identify their service.
    """

    def __init__(
        self, defaults: DefaultsLookup, transform: SettingTransform, name_prefix: str = ""
    ) -> None:
        self._defaults = defaults
        self._transform = transform
        self._name_prefix = name_prefix

    def map_system(self, system: str, options: SystemOptionValues) -> SystemOptionValues:
        """Return a copy of a system's options with each setting transformed."""
        changed = dict(options)
        for key, value in {**self._defaults(system), **options}.items():
            with suppress(AttributeError, TypeError):  # Validation reports wrong types later.
                if key in _SHADOWED_OPTIONS and key in program_setting_names(options):
                    continue
                new = self._map_option(system, key, value)
                if new != value:
                    changed[key] = new
        return changed

    def _map_option(self, system: str, key: str, value: Any) -> Any:
        if system == PROGRAM and key == "command" and isinstance(value, list | tuple):
            command = _ARG_SEPARATOR.join(str(arg) if type(arg) is int else arg for arg in value)
            return self._map_text(command, is_command=True).split(_ARG_SEPARATOR)
        if system == PROGRAM and key == "files":
            return {
                file: text if PurePath(file).suffix in SCRIPT_SUFFIXES else self._map_text(text)
                for file, text in value.items()
            }
        if key == "services":
            return {name: self._map_service(name, service) for name, service in value.items()}
        if key in ("environment", "settings"):
            return {name: self._map_scalar(name, setting) for name, setting in value.items()}
        new = self._map_scalar(key, value)
        is_seconds = isinstance(new, str) and new != value and value.endswith("s")
        return _parse_value(new) if is_seconds else new  # A plan writes `timeout: 2`.

    def _map_service(self, name: str, service: Any) -> Any:
        spec = {service: {}} if isinstance(service, str) else service
        prefix = setting_prefix(name)
        mapper = _SettingMapper(self._defaults, self._transform, prefix)
        if "command" in spec:
            return mapper.map_system(PROGRAM, spec)
        changed = {}
        for key, value in spec.items():
            is_database = bool(self._defaults(key))
            changed[key] = mapper.map_system(key, value or {}) if is_database else value
        if type(spec.get(REPLICAS)) is int:
            changed[REPLICAS] = self._transform(prefix + REPLICAS, spec[REPLICAS])
        return changed

    def _map_text(self, text: str, *, is_command: bool = False) -> str:
        """Transform each named number in a command or a configuration file."""

        def map_match(match: re.Match[str]) -> str:
            name, separator, written = match.groups()
            is_flag = name.startswith("-") or separator.strip(f" {_ARG_SEPARATOR}")
            if is_command and not is_flag:  # In `batch.py 7000`, the number has no name.
                return match[0]
            number = written.replace("_", "")
            new = self._map_scalar(name, number)
            return match[0] if new == number else name + separator + new

        return _NAMED_NUMBER.sub(map_match, text)

    def _map_scalar(self, key: str, value: Any) -> Any:
        """Transform a number, or a string that spells a number or a duration. Keep other values."""
        if isinstance(value, bool) or not isinstance(value, int | float | str):
            return value
        if not isinstance(value, str):
            return self._transform(self._name_prefix + key, value)
        if not re.fullmatch(SETTING_PATTERN, value):
            return value
        old = _parse_value(value)
        new = self._transform(self._name_prefix + key, old)
        return value if new == old else str(new)


def _normalize_name(name: str) -> str:
    """Return a setting's name as lowercase words, without the service prefix."""
    spaced = re.sub("(?<=[a-z])(?=[A-Z])", " ", strip_service_prefix(name))
    return " ".join(re.findall("[a-z]+", spaced.lower()))


def _parse_value(text: str) -> SettingValue:
    if text.endswith("s"):  # A duration keeps its unit.
        return text
    return float(text) if "." in text else int(text)
