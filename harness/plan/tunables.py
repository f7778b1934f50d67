"""Settings: the numbers that a system is set up with, found by their names.

They are the options of a system with their defaults, and what a program is told in its command, its
environment and its configuration files. One of a service has that service's name before its own:
`api --batch-size`. A plan's `overrides` gives them other values.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from math import inf
from pathlib import PurePath
from typing import Any

from weaklink.harness.base.durations import MS, SECOND, Nanos, duration
from weaklink.harness.plan.schema import DEFAULT_SERVICE, PROGRAM, SETTING_PATTERN

Value = int | float | str  # a text is a time with its unit
Options = Mapping[str, Any]
Defaults = Callable[[str], Options]  # the options that a system of this name takes
Change = Callable[[str, Value], Value]

REPLICAS = "replicas"  # The option of a service that sets its number of nodes.
# A program's own setting takes precedence over these options, if it has the same name.
_SHADOWED_OPTIONS = frozenset(("startup_timeout", REPLICAS))
SCRIPTS = frozenset((".py", ".js", ".mjs", ".ts", ".rb", ".pl", ".php", ".lua", ".sh", ".jar"))
_WORDS = "\0"  # between those of a command
_NAMED = re.compile(
    r"(?<![\w.-])(-{0,2}[A-Za-z][\w.-]*)([\"']? *[=:] *[\"']?| +|\0)"
    rf"(\d{{1,3}}(?:_\d{{3}}){{1,3}}|{SETTING_PATTERN})(?![\w.:{{/-]|,\d)"
)
_CONSTANT = re.compile(
    r"\b(\w+)[\"']? *(?::[\w ]{1,80})?= *(\d[\d_]{0,11}(?:\.\d+)?)(?: *\* *(\w+))?"
)
# These are looked for in the words of a name: `snapCount` is "snap count".
_TIME = re.compile(
    r"timeout|interval|heartbeat|(?<!\bre)lease|(?<!\bs)election|\b(ttl|tick(?!et))|period|delay"
    r"|expir|millis|\bms$"
)
_IN_MS = re.compile(r"millis|\bms$")
_HOUSEKEEPING = re.compile("snapshot|snap ?count|compact|checkpoint|batch")
_LIMIT = re.compile(  # what is too small may lose data, or stop the system
    r"timeout|deadline|keep|retain|retention|limit|byte|max(?! ?batch)|expir|(?<!\bre)lease"
    r"|\b(ttl|age|[kmg]i?b|rate|queue|buffer|capacity|memory)\b"
)
_NO_AMOUNT = re.compile(r"port$|\b(port|listen|id|version|mode|seed|quorum)\b")


def settings(name: str, options: Options, defaults: Defaults) -> dict[str, Value]:
    """The settings of the system with this name and these options. A name that has two values is
    left out.

    >>> command = ["./kv", "--port", "{client}", "--batch=64", "--lease", "0.5"]
    >>> settings("program", {"command": command}, lambda name: {"timeout": "1s"})
    {'timeout': '1s', '--batch': 64, '--lease': 0.5}
    """
    found: dict[str, set[Value]] = {}

    def note(setting: str, value: Value) -> Value:
        found.setdefault(setting, set()).add(value)
        return value

    _changed(name, options, defaults, note)
    return {setting: values.pop() for setting, values in found.items() if len(values) == 1}


def tuned(name: str, options: Options, defaults: Defaults, tune: Options) -> Options:
    """The options with which the settings in `overrides` have those values.

    >>> tuned("program", {"command": ["./kv", "--batch", "64"]}, lambda name: {}, {"--batch": 2})
    {'command': ['./kv', '--batch', '2']}
    """
    return _changed(name, options, defaults, lambda setting, value: tune.get(setting, value))


def program_setting_names(options: object) -> set[str]:
    """Return the names of the settings in a program's command, environment and files."""
    if not isinstance(options, Mapping) or "command" not in options:
        return set()
    own = {key: options[key] for key in ("command", "environment", "files") if key in options}
    return set(settings(PROGRAM, own, lambda name: {}))


def setting_prefix(service: str) -> str:
    """Return the text that precedes the names of a service's settings."""
    return "" if service == DEFAULT_SERVICE else f"{service} "


def own_name(name: str) -> str:
    """A setting's name without that of its service: "--batch" of "api --batch"."""
    return name.rpartition(" ")[2]


def is_threshold(name: str) -> bool:
    """Whether a setting says how seldom some housekeeping is done, so that any value is right.

    >>> [is_threshold(name) for name in ("snapCount", "--max-batch", "snapshot_timeout", "quorum")]
    [True, True, False, False]
    """
    own = _words(name)
    return bool(_HOUSEKEEPING.search(own)) and not (_LIMIT.search(own) or _NO_AMOUNT.search(own))


def is_in_ms(name: str) -> bool:
    """Whether the name of a setting says that it is in milliseconds."""
    return bool(_IN_MS.search(_words(name)))


def time_of(name: str, value: Value) -> Nanos:
    """The time that a setting is, 0 where it is none. Without a unit in its name or value, a
    number below 30 is taken for seconds, one from ten million for ns, and any other for ms.

    >>> [time_of(*it) // MS for it in (("ping", "100ms"), ("--lease", 0.5), ("tickTime", 2000))]
    [100, 500, 2000]
    """
    own = _words(name)
    if isinstance(value, str):
        with suppress(ValueError):  # so long that it means never
            return duration(value)
        return 0
    if not (_TIME.search(own) and 0 < value < inf) or _NO_AMOUNT.search(own):
        return 0
    if is_in_ms(name) or "sec" in own:
        return round(value * (MS if is_in_ms(name) else SECOND))
    return round(value * (SECOND if value < 30 else MS if value < 10 * MS else 1))


def times_in(source: str) -> Iterator[Nanos]:
    """The times that a program's source gives names to.

    >>> [time // MS for time in times_in("LEASE = 0.5\\nPORT = 80\\nELECTION: int = 20 * MS")]
    [500, 20]
    """
    for name, number, unit in _CONSTANT.findall(source):
        value = float(number.replace("_", ""))
        known = {"MS": MS, "SECOND": SECOND}.get(unit)
        if time := round(value * known) if known else time_of(name, value):
            yield time


def _changed(
    name: str, options: Options, defaults: Defaults, change: Change, whose: str = ""
) -> Options:
    """The options, in which each setting is as `change` says."""

    def plain(key: str, value: Any) -> Any:
        if isinstance(value, bool) or not isinstance(value, int | float | str):
            return value
        if not isinstance(value, str):
            return change(whose + key, value)
        if not re.fullmatch(SETTING_PATTERN, value):
            return value
        new = change(whose + key, old := _value(value))
        return value if new == old else str(new)

    def text(whole: str, *, is_command: bool = False) -> str:
        def named(it: re.Match[str]) -> str:
            is_flag = it[1].startswith("-") or it[2].strip(f" {_WORDS}")
            if is_command and not is_flag:  # `batch.py 7000`: no word says what the number is
                return it[0]
            number = it[3].replace("_", "")
            return it[0] if (new := plain(it[1], number)) == number else it[1] + it[2] + new

        return _NAMED.sub(named, whole)

    def service(called: str, given: Any) -> Any:
        spec, prefix = {given: {}} if isinstance(given, str) else given, setting_prefix(called)
        if "command" in spec:
            return _changed(PROGRAM, spec, defaults, change, prefix)
        changed = {
            key: _changed(key, value or {}, defaults, change, prefix) if defaults(key) else value
            for key, value in spec.items()
        }
        if type(spec.get(REPLICAS)) is int:
            changed[REPLICAS] = change(prefix + REPLICAS, spec[REPLICAS])
        return changed

    def option(key: str, value: Any) -> Any:
        if name == PROGRAM and key == "command" and isinstance(value, list | tuple):
            words = (str(word) if type(word) is int else word for word in value)
            return text(_WORDS.join(words), is_command=True).split(_WORDS)
        if name == PROGRAM and key == "files":
            return {f: it if PurePath(f).suffix in SCRIPTS else text(it) for f, it in value.items()}
        if key == "services":
            return {called: service(called, given) for called, given in value.items()}
        if key in ("environment", "settings"):
            return {inner: plain(inner, it) for inner, it in value.items()}
        if key in _SHADOWED_OPTIONS and key in program_setting_names(options):
            return value
        new = plain(key, value)
        is_seconds = isinstance(new, str) and new != value and value.endswith("s")
        return _value(new) if is_seconds else new  # as a plan has it: `timeout: 2`

    changed = dict(options)
    for key, value in {**defaults(name), **options}.items():
        with suppress(AttributeError, TypeError):  # of a wrong kind: whoever builds it says so
            if (new := option(key, value)) != value:
                changed[key] = new
    return changed


def _words(name: str) -> str:
    """The words of a setting's own name."""
    own = re.sub("(?<=[a-z])(?=[A-Z])", " ", own_name(name))
    return " ".join(re.findall("[a-z]+", own.lower()))


def _value(text: str) -> Value:
    return text if text.endswith("s") else float(text) if "." in text else int(text)
