"""From a YAML file to a Plan: every field has one reader, and every mistake is noted.

Nothing is built or looked up: harness.runner.build.load_plan also checks the names in a plan.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Mapping, Sequence
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, TypeVar, cast

from msgspec import Struct
from msgspec.structs import fields

from weaklink.harness.base.durations import duration
from weaklink.harness.base.errors import PlanError, UserError, nearest
from weaklink.harness.contracts.driver_kind import DriverMode
from weaklink.harness.contracts.service_time import Costs
from weaklink.harness.contracts.system import is_own
from weaklink.harness.history.formatting import listed
from weaklink.harness.plan.rename_rules import Renamer
from weaklink.harness.plan.renames import RENAMES
from weaklink.harness.plan.schema import (
    ALONE,
    OPERATIONS,
    PROGRAM,
    SERVICES,
    Listed,
    Logs,
    Named,
    Plan,
    Require,
    Witnesses,
    lasting,
)
from weaklink.harness.plan.ssh_target import has_password, hidden, remote
from weaklink.harness.plan.tunables import NUMBER, Value
from weaklink.harness.plan.yaml_source import (
    Mistake,
    Override,
    Place,
    Tree,
    by_place,
    given,
    kind,
    override,
    parse,
)

T = TypeVar("T", bound=Struct)

HOSTS = ("local", "namespaces")  # or addresses
ADDRESS = "ssh://user@host:22"
_OP = "{at: 1s, client: 0, f: write, key: 1, value: 7}"
EXPECTATIONS = ("valid", "unknown", "invalid")  # unknown is exit code 2 whatever was expected
# More than any machine this runs on can do; a slip of the hand must not fill its memory.
MOST_CLIENTS, MOST_NODES, MOST_RUNS = 10_000, 100, 1_000_000
SLOWEST = 0.0001  # operations a second
LONGEST = 80  # letters of a name
# Folders and links of results/ that a plan's own folder must not be.
RESERVED = ("current", "latest", "nights", "index.html", "runs.html", "failures.json", "README.md")
_TO_JUDGE = re.compile(  # fields of promises and workloads that judging a run needs
    r"\.promises\..*\.(finds(\..+)?|times|within|every|python|at)$"
    r"|\.workload(?!\.operations\.)|\.workload\.operations\.[^.]+\.(weight|at)$"
)


class _Invalid(Exception):
    """What is wrong with the value at hand; `field` is inside the one being read."""

    def __init__(self, what: str, field: str = "", place: Place | None = None) -> None:
        super().__init__(what)
        self.what = what
        self.field = field
        self.place = place


Reader = Callable[[Tree], Any]


class Draft(NamedTuple):
    """What was read of a plan's file: the plan, None where it lacks too much, and all mistakes."""

    plan: Plan | None
    tree: Tree
    mistakes: list[Mistake]
    warnings: list[str]

    def finished(self) -> Plan:
        """The plan; raises PlanError with every mistake, each with its line."""
        if self.mistakes or self.plan is None:
            mistakes = by_place(self.mistakes)
            raise PlanError([str(self.tree.hidden(mistake)) for mistake in mistakes])
        return self.plan


def read_plan(
    path: Path,
    overrides: Sequence[str | Override] = (),
    *,
    environ: Mapping[str, str] | None = None,
) -> Plan:
    """The plan in a YAML file as harness.runner.build.load_plan reads it; names of systems, faults
    and so on may be any. Raises PlanError."""
    return draft(path, overrides, environ).finished()


def draft(
    plan: Path | Mapping[str, Any],
    overrides: Sequence[str | Override],
    environ: Mapping[str, str] | None = None,
) -> Draft:
    """What is in a YAML file, or in a mapping like it, with overrides; `${NAME}` is taken from
    `environ` (the process's own by default)."""
    mistakes: list[Mistake] = []
    environ = os.environ if environ is None else environ
    path = None if isinstance(plan, Mapping) else plan
    tree = given(plan) if path is None else parse(path, environ, mistakes)
    system = tree.value.get("system")
    if system and isinstance(system.value, str) and system.value.endswith((".yaml", ".yml")):
        file = (path or Path()).parent / system.value
        tree.value["system"] = parse(file, environ, mistakes)
    tree.record_paths()
    renamer = Renamer(RENAMES, tree, mistakes)
    renamer.apply()
    for change in map(_as_override, overrides):
        override(tree, change, environ, mistakes)
        renamer.apply(Place(change.flag))
    return Draft(read(tree, path, mistakes), tree, mistakes, renamer.warnings)


def _as_override(change: str | Override) -> Override:
    if not isinstance(change, str):
        return change
    field, equals, text = change.partition("=")
    if not equals or not all(field.split(".")):
        raise PlanError([f"--set {change}: expected key=value, such as system.bug=stale-read"])
    return Override(f"--set {hidden(change)}", field, text)


def read(tree: Tree, path: Path | None, mistakes: list[Mistake]) -> Plan | None:
    """The plan; fields that are wrong have their defaults and a mistake. None where the system,
    workload or name is missing or wrong."""
    values: dict[str, Any] = {}
    if "command" in tree.value and "system" not in tree.value:
        what = "this file says how a program is started: a plan names it as its `system`"
        mistakes.append(Mistake(tree.place, "", what))
        return None
    for key, child in tree.value.items():
        if key not in READERS:
            mistakes.append(Mistake(child.place, key, f"unknown key; {nearest(key, set(READERS))}"))
        elif child.value is not None:
            _read_field(key, child, values, mistakes)
    _default_name(tree, path, values, mistakes)
    for key in ("system", "workload"):
        if key not in values and not any(m.field.startswith(key) for m in mistakes):
            mistakes.append(Mistake(tree.place, key, "required, but missing"))
    if isinstance(values.get("concurrency"), str):  # Jepsen's "2n"
        values["concurrency"] = int(values["concurrency"][:-1]) * values.get("nodes", 3)
        if values["concurrency"] > MOST_CLIENTS:
            what = f"expected {MOST_CLIENTS} or fewer, got {values['concurrency']}"
            mistakes.append(Mistake(tree.find("concurrency"), "concurrency", what))
    if not all(key in values for key in ("name", "system", "workload")):
        return None
    _gather_logs(tree.value["system"], values, mistakes)
    system = values["system"].name
    _side_by_side(tree, values, mistakes)
    return Plan(**values, path=path, variables=_kept_as_written(tree, system, values))


def _kept_as_written(tree: Tree, system: str, values: dict[str, Any]) -> dict[tuple[str, str], str]:
    """The values with variables that may be secrets, by their fields in the saved plan: all but
    those that somebody needs to judge the run again. `system` is its name as it was given."""
    home = ".system"
    if values["system"].name != system:  # it has become a service
        home += f".services.{ALONE}" + (f".{system}" if system != PROGRAM else "")
    fields = {"options": ".options", "promises": ".promises"}
    others = r"\.logs$|\.nemesis\.command\b"
    if is_own(system) or values["system"].name in (PROGRAM, SERVICES):
        fields["system"] = home
        others += r"|\.nemesis\.to\b"
    if values["workload"].name == OPERATIONS:
        fields["workload"] = ".workload"
    kept = {
        (lasting(field), value): written
        for (field, value), written in tree.variables().items()
        if re.match(others, lasting(field))
    }
    return kept | {
        (lasting(field), value): written
        for key in fields.keys() & tree.value.keys()
        for (field, value), written in tree.value[key].variables(fields[key]).items()
        if not (field in (home, f"{home}.name") or _TO_JUDGE.match(field))
    }


def _gather_logs(tree: Tree, values: dict[str, Any], mistakes: list[Mistake]) -> None:
    """Move `logs` from the system and from each of its services to the plan: it says how a run is
    judged, and is no option of theirs. A database that is a service has it among its options."""
    system = values["system"]
    if is_own(system.name):
        return

    def take(tree: Tree, options: Any, field: str) -> Logs:
        found: dict[str, Any] = {}
        wrong: list[Mistake] = []
        if isinstance(options, dict) and options.pop("logs", None) is not None:
            _read_field("logs", tree.value["logs"], found, wrong)
        mistakes.extend(Mistake(it.place, f"{field}.{it.field}", it.what) for it in wrong)
        logs: Logs = found.get("logs", Logs())
        return logs

    logs = values.get("logs", Logs()) + take(tree, system.options, "system")
    services = system.options.get("services")
    for name, service in services.items() if isinstance(services, dict) else ():
        there, field = tree.value["services"].value[name], f"system.services.{name}"
        own = take(there, service, field)
        for key in service if isinstance(service, dict) and "command" not in service else ():
            own += take(there.value[key], service[key], f"{field}.{key}")
        logs += Logs(services={name: own} if own != Logs() else {})
    values["logs"] = logs


def _side_by_side(tree: Tree, values: dict[str, Any], mistakes: list[Mistake]) -> None:
    """A system of several services has as many nodes as these have. A program or database that has
    to keep promises, or is asked in the plan's own words, is one service of this kind, "n", whose
    nodes are n1, n2, ..."""
    system, own_words = values["system"], values["workload"].name == OPERATIONS
    if (
        system.name != SERVICES
        and (own_words or values.get("promises"))
        and not is_own(system.name)
    ):
        nodes = {"nodes": values.get("nodes", 3)}
        one = {**system.options, **nodes}
        alone = one if system.name == PROGRAM else {system.name: one}
        values["system"] = system = Named(SERVICES, {"services": {ALONE: alone}})
    if system.name != SERVICES:
        return
    count = nodes_of_services(system.options["services"])
    if (
        values.get("nodes", count) != count
        and "nodes" in tree.value
        and ALONE not in system.options["services"]
    ):
        what = "say it in each of the services"
        mistakes.append(Mistake(tree.find("nodes"), "nodes", what))
    values["nodes"] = count


def nodes_of_services(services: Any) -> int:
    """How many nodes all services have together, as far as they say so."""
    count = 0
    for one in services.values() if isinstance(services, Mapping) else ():
        inner = one if isinstance(one, Mapping) else {}
        given = [inner, *(part for part in inner.values() if isinstance(part, Mapping))]
        said = next((it["nodes"] for it in given if isinstance(it.get("nodes"), int)), 1)
        count += 0 if inner.get("once") else said
    return max(count, 1)


def _read_field(key: str, child: Tree, values: dict[str, Any], mistakes: list[Mistake]) -> None:
    try:
        values[key] = READERS[key](child)
    except (_Invalid, ExceptionGroup) as error:
        mistakes += [
            Mistake(one.place or child.place, one.field, one.what)
            for one in _inside(error, key, child)
        ]


def _default_name(
    tree: Tree, path: Path | None, values: dict[str, Any], mistakes: list[Mistake]
) -> None:
    """The file's name; without a file that of the system and its workload."""
    if "name" in values or any(m.field == "name" for m in mistakes):
        return
    parts = [values[key].name for key in ("system", "workload") if key in values]
    stem = path.stem if path else "-".join(part.rpartition(":")[2] for part in parts) or "run"
    try:
        values["name"] = _name(Tree(stem, tree.place))
    except _Invalid as error:
        mistakes.append(Mistake(tree.place, "name", f"taken from the file: {error.what}"))


def _shown(tree: Tree) -> str:
    """Text that is only shown: variables in it stay as they are written."""
    return tree.written.replace("$${", "${") or _text(tree)


def _text(tree: Tree) -> str:
    if not isinstance(tree.value, str):
        raise _Invalid(f"expected text, got {kind(tree.value)}")
    return tree.value


def _name(tree: Tree) -> str:
    """A name is a folder under results/."""
    if tree.written:
        what = "a variable may be a secret, and a name is in every file of a run"
        raise _Invalid(f"{what}: give it by `--set name=...`")
    name = _text(tree)
    if not re.fullmatch(r"[\w][\w.+@-]*", name) or name in RESERVED:
        raise _Invalid(
            f"{name!r} cannot name a folder: letters, digits, - _ . (not {RESERVED[0]!r})"
        )
    if len(name) > LONGEST:
        raise _Invalid(f"too long for a folder's name: {len(name)} letters, {LONGEST} at most")
    return name


def _word(*words: str) -> Reader:
    def read_word(tree: Tree) -> str:
        if tree.value not in words:
            hint = nearest(str(tree.value), words)
            raise _Invalid(f"expected {' or '.join(words)}, got {kind(tree.value)}; {hint}")
        return str(tree.value)

    return read_word


def _stop_on(tree: Tree) -> str:
    """What ends a run before its time: the word, or nothing."""
    return str(tree.value) if tree.value == "" else _word("invalid")(tree)


def _whole(least: int, most: int | None = None) -> Reader:
    def read_whole(tree: Tree) -> int:
        value = tree.value
        if not isinstance(value, int) or isinstance(value, bool):
            raise _Invalid(f"expected a whole number, got {kind(value)}")
        if value < least:
            raise _Invalid(f"expected {least} or more, got {value}")
        if most is not None and value > most:
            raise _Invalid(f"expected {most} or fewer, got {value}")
        return value

    return read_whole


def _number(tree: Tree) -> float:
    value = tree.value
    if not isinstance(value, (int, float)) or isinstance(value, bool):
        raise _Invalid(f"expected a number, got {kind(value)}")
    if not math.isfinite(value) or value < 0:
        raise _Invalid(f"expected 0 or more, got {value}")
    return float(value)


def _rate(tree: Tree) -> float:
    rate = _number(tree)
    if 0 < rate < SLOWEST:
        raise _Invalid(f"expected 0 or at least {SLOWEST} a second, got {tree.value}")
    return rate


def _concurrency(tree: Tree) -> int | str:
    """A number of clients, or Jepsen's "2n": two for each node."""
    value = tree.value
    if isinstance(value, str) and re.fullmatch(r"[1-9]\d{0,8}n", value):
        return value
    whole: int = _whole(1, MOST_CLIENTS)(tree)
    return whole


def _duration(least: int = 0) -> Reader:
    def read_duration(tree: Tree) -> int:
        if isinstance(tree.value, bool) or not isinstance(tree.value, (int, float, str)):
            raise _Invalid(f"expected a duration such as 10s, got {kind(tree.value)}")
        if isinstance(tree.value, (int, float)) and tree.value < 0:
            raise _Invalid(f"expected 0 or more, got {tree.value}")
        try:
            time = duration(tree.value)
        except (ValueError, OverflowError) as error:
            raise _Invalid(str(error)) from None
        if time < least:
            raise _Invalid("expected more than nothing, got 0")
        return time

    return read_duration


def _cost(tree: Tree) -> int:
    """A duration with its unit: a bare number would be of seconds, for one message."""
    time: int = _duration()(tree)
    if time and isinstance(tree.value, (int, float)):
        raise _Invalid(f"a cost needs its unit, such as {tree.value}ms or {tree.value}us")
    return time


def _named(key: str, unnamed: Mapping[str, str] | None = None) -> Reader:
    """`zookeeper`, or `{name: zookeeper, option: ...}`; or one of those without a name, which are
    known by a key of theirs."""

    def read_named(tree: Tree) -> Named:
        if isinstance(tree.value, str):
            return Named(tree.value)
        if not isinstance(tree.value, dict):
            raise _Invalid(f"expected a name or a mapping with {key!r}, got {kind(tree.value)}")
        name = tree.value.get(key)
        for own, called in (unnamed or {}).items():
            if name is None and own in tree.value:
                return Named(called, tree.plain())
        if name is None:
            keys = [key, *(unnamed or {})]
            near = [n for it in keys for n in get_close_matches(it, list(tree.value), n=1)]
            hint = f"; is {near[0]!r} meant to be it?" if near else ""
            known = listed([*map(repr, keys)], "or")
            raise _Invalid(f"the mapping has no {known}{hint}")
        if not isinstance(name.value, str):
            raise _Invalid(f"expected a name, got {kind(name.value)}", key, name.place)
        return Named(name.value, {k: v.plain() for k, v in tree.value.items() if k != key})

    return read_named


def _nemesis(tree: Tree) -> tuple[Named, ...]:
    """A list of faults; one alone needs no list."""
    return _items(tree.value if isinstance(tree.value, list) else [tree], _named("fault"))


def _names(tree: Tree) -> tuple[str, ...]:
    if isinstance(tree.value, str):
        return (tree.value,)
    if not isinstance(tree.value, list):
        raise _Invalid(f"expected a list of names, got {kind(tree.value)}")
    return _items(tree.value, _text)


def _promises(tree: Tree) -> tuple[Mapping[str, Any], ...]:
    """A list of sentences, each with its question."""
    if not isinstance(tree.value, list) or not all(isinstance(it.value, dict) for it in tree.value):
        example = "- no order is charged twice: {always: {sql: ..., finds: nothing}}"
        raise _Invalid(f"expected a list such as `{example}`, got {kind(tree.value)}")
    return tuple(tree.plain())


def _mapping(inner: Reader, example: str) -> Reader:
    def read_mapping(tree: Tree) -> Mapping[str, Any]:
        if not isinstance(tree.value, dict):
            raise _Invalid(f"expected a mapping such as {example}, got {kind(tree.value)}")
        return _each(tree.value, lambda _: inner)

    return read_mapping


def _ops(tree: Tree) -> tuple[Listed, ...]:
    """Operations, each with its time; earliest first, however they are written."""
    if not isinstance(tree.value, list):
        raise _Invalid(f"expected a list of entries such as {_OP}, got {kind(tree.value)}")
    return tuple(sorted(_items(tree.value, _op), key=lambda op: op.at))


def _op(tree: Tree) -> Listed:
    readers: dict[str, Reader] = {
        "at": _duration(),
        "client": _whole(0),
        "f": _text,
        "key": Tree.plain,
        "value": Tree.plain,
        "node": _text,
    }
    if not isinstance(tree.value, dict):
        raise _Invalid(f"expected a mapping such as {_OP}, got {kind(tree.value)}")
    values = _fields(tree, readers)
    if {*values} != {"at"} and (missing := sorted({"at", "client", "f"} - {*values})):
        raise _Invalid(f"{missing[0]!r} is missing: expected a mapping such as {_OP}")
    return Listed(**values)


def _counts(kind_of: type[T], tree: Tree) -> T:
    """A mapping with whole numbers for some fields of this Struct."""
    known = [field.name for field in fields(kind_of)]
    if not isinstance(tree.value, dict):
        raise _Invalid(f"expected a mapping of {', '.join(known)}, got {kind(tree.value)}")
    return kind_of(**_fields(tree, dict.fromkeys(known, _whole(0))))


def _setting(tree: Tree) -> Value:
    value = tree.plain()
    if isinstance(value, bool) or not re.fullmatch(NUMBER, str(value)):
        raise _Invalid(f"expected a number, or a time such as 300ms, got {value!r}")
    return cast(Value, value)


def _logs(tree: Tree) -> Logs:
    readers: dict[str, Reader] = {
        "never": _patterns,
        "except": _patterns,
        "known": _flag,
        "services": _mapping(_logs, "{api: {never: [panic]}}"),
    }
    if not isinstance(tree.value, dict):
        raise _Invalid(f"expected a mapping such as {{never: [panic]}}, got {kind(tree.value)}")
    values = _fields(tree, readers)
    return Logs(**{"but" if key == "except" else key: value for key, value in values.items()})


def _fields(tree: Tree, readers: Mapping[str, Reader]) -> dict[str, Any]:
    """Read each entry of a mapping with the reader for its key."""

    def reader_of(key: str) -> Reader:
        if key not in readers:
            raise _Invalid(f"unknown key; {nearest(key, set(readers))}")
        return readers[key]

    return _each(tree.value, reader_of)


def _patterns(tree: Tree) -> tuple[str, ...]:
    """Regular expressions; one alone needs no list."""
    return _items(tree.value, _pattern) if isinstance(tree.value, list) else (_pattern(tree),)


def _pattern(tree: Tree) -> str:
    text = _text(tree)
    try:
        re.compile(text)
    except (re.error, OverflowError, RecursionError) as error:
        hint = "write \\ before ( [ * + ? to match the character itself"
        raise _Invalid(f"{text!r} is not a regular expression ({error}); {hint}") from None
    if not text:
        raise _Invalid("an empty pattern matches every line")
    return text


def _flag(tree: Tree) -> bool:
    if not isinstance(tree.value, bool):
        raise _Invalid(f"expected true or false, got {kind(tree.value)}")
    return tree.value


def _times(tree: Tree) -> float:
    """How many times as long: `10` or `10x`."""
    value = tree.value
    if isinstance(value, str) and re.fullmatch(r"\d+(\.\d+)?x", value):
        return float(value[:-1])
    if isinstance(value, str):
        raise _Invalid(f"expected a number of times such as 10x, got {kind(value)}")
    return _number(tree)


def _costs(tree: Tree) -> Costs:
    """Kinds of messages and their costs; under `send` and `nodes` what Costs says."""
    example = "{update: 20ms}"
    if not isinstance(tree.value, dict):
        raise _Invalid(f"expected a mapping such as {example}, got {kind(tree.value)}")
    parts: dict[str, Reader] = {
        "send": _mapping(_cost, example),
        "nodes": _mapping(_times, "{n2: 10x}"),
    }
    values = _each(tree.value, lambda key: parts.get(key, _cost))
    special = {key: values.pop(key) for key in parts if key in values}
    return Costs(receive=values, **special)


def _hosts(tree: Tree) -> str | tuple[str, ...]:
    """A word, or addresses: a list, or (as a flag has them) one text with commas."""
    value = tree.value
    if isinstance(value, str):
        if value in HOSTS:
            return value
        if not value.startswith("ssh://") and not has_password(value):
            words = f"{', '.join(HOSTS)} or addresses such as {ADDRESS}"
            raise _Invalid(f"expected {words}, got {value!r}; {nearest(value, HOSTS)}")
        value = [Tree(part.strip(), tree.place) for part in value.split(",")]
    if not isinstance(value, list) or not value:
        what = f"{', '.join(HOSTS)} or a list such as [{ADDRESS}]"
        raise _Invalid(f"expected {what}, got {kind(value)}")
    return _items(value, _address)


def _address(tree: Tree) -> str:
    """ssh://user@host:port; user and port may be left out."""
    try:
        return str(remote(_text(tree)))
    except UserError as error:
        raise _Invalid(str(error)) from None


def _each(children: Mapping[str, Tree], reader_of: Callable[[str], Reader]) -> dict[str, Any]:
    """Read every entry by the reader for its key; all that is wrong is raised together."""
    values, problems = {}, []
    for key, child in children.items():
        try:
            values[key] = reader_of(key)(child)
        except (_Invalid, ExceptionGroup) as error:
            problems += _inside(error, key, child)
    if problems:
        raise ExceptionGroup("mistakes", problems)
    return values


def _items(entries: Sequence[Tree], inner: Reader) -> tuple[Any, ...]:
    """Read every entry of a list."""
    return tuple(_each({str(i): one for i, one in enumerate(entries)}, lambda _: inner).values())


def _inside(error: Exception, key: str, child: Tree) -> list[_Invalid]:
    """What is wrong with an entry, one mistake or several, as mistakes of the mapping around it."""
    errors = error.exceptions if isinstance(error, ExceptionGroup) else (error,)
    return [
        _Invalid(e.what, f"{key}.{e.field}" if e.field else key, e.place or child.place)
        for e in errors
        if isinstance(e, _Invalid)
    ]


READERS: dict[str, Reader] = {
    "name": _name,
    "title": _shown,
    "description": _shown,
    "seed": _whole(0),
    "driver": lambda tree: DriverMode(_word(*map(str, DriverMode))(tree)),
    "system": _named("name", {"command": PROGRAM, "services": SERVICES}),
    "workload": _named("name", {"operations": OPERATIONS}),
    "nemesis": _nemesis,
    "nemesis_interval": _duration(1),
    "time_limit": _duration(1),
    "concurrency": _concurrency,
    "rate": _rate,
    "burst": _whole(0),
    "ops": _ops,
    "test_count": _whole(1, MOST_RUNS),
    "nodes": _whole(1, MOST_NODES),
    "hosts": _hosts,
    "recovery": _duration(),
    "checkers": _names,
    "expect": _mapping(_word(*EXPECTATIONS), "{linearizable: invalid}"),
    "require": partial(_counts, Require),
    "witnesses": partial(_counts, Witnesses),
    "stop_on": _stop_on,
    "logs": _logs,
    "costs": _costs,
    "promises": _promises,
    "options": _mapping(Tree.plain, "{latency: 1ms}"),
    "tune": _mapping(_setting, "{snapshot_every: 5}"),
}
