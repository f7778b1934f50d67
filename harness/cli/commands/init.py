"""`weaklink new`: a program of somebody's own under test, from its command alone."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from msgspec import Struct

from weaklink.harness.base.error_codes import ErrorCode
from weaklink.harness.base.errors import ErrorInfo, InfrastructureError, UserError
from weaklink.harness.base.exit_codes import EXIT_BROKEN, EXIT_OK, EXIT_UNKNOWN, EXIT_WRONG
from weaklink.harness.base.options import OptionCode, OptionErrors
from weaklink.harness.cli.commands import mutate, run
from weaklink.harness.cli.help_parser import forms_of_peers, lines_about, manual, takes_port
from weaklink.harness.cli.terminal import say
from weaklink.harness.contracts.driver import Setup, SystemSpec
from weaklink.harness.contracts.nemesis import Kill, Start
from weaklink.harness.contracts.system import System
from weaklink.harness.drivers.live.blocking_cluster import PIPELINE, Console
from weaklink.harness.drivers.live.hosts.probe import seems_python
from weaklink.harness.history.formatting import several
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.runner import components, plan_loader
from weaklink.harness.runner.host_capabilities import PROGRAMS
from weaklink.harness.runner.repro_command import program
from weaklink.systems.external import protocol_detection

KNOWN = re.compile(r"client|node|number|address|data|peers|members|each_peer|each_member|n\d+")
PEERS = re.compile(r"\{(peers|members|each_peer|each_member|n\d+)\}")  # what tells of the others
AS_ROOT = re.compile(r"(?<![/\w])root\b(?!/)")
WAIT = "10s"  # for nodes that are started in another way than was typed
PATIENCE = 90.0  # seconds in which other ways to name the peers are tried
SYSTEM = """\
# How Weaklink starts a node of {name}, and what clients ask it.
# All keys are in docs/reference/programs.md.
#
# Words in braces are filled in: {{client}} the port to listen at, {{address}} the address, {{data}}
# a folder that outlives a kill, {{node}} its name, {{peers}} the others and {{members}} all nodes,
# each written like `peer_format`.
{options}
timeout: 5s  # of an operation

# More that Weaklink can use:
# healthcheck: {{get: /health}}  # ready once this is answered; otherwise once it takes connections
# role: {{get: /status, name: role, names: {{primary: leader}}}}  # for faults that hit the leader
# dump: {{get: /all}}  # what a node holds at the end, which must be the same for all
"""
PLAN = """\
# {run}
# Every key is in docs/reference/plans.md.
title: {name} {promise}
system: {system}
driver: {driver}
workload: {workload}
nodes: {nodes}
nemesis:
{nemesis}
time_limit: 20s
rate: 50
"""
SIMULATED = "sim  # a seed gives the same run each time; `live` takes real time and real networks"
PROMISES = {
    "register": "keeps its registers linearizable",
    "queue": "loses no job",
}
ALONE = "  - {fault: kill, targets: one, interval: 4s}"
PAUSE = """\
  - {fault: pause, targets: one, interval: 4s}
  # When it is killed, it forgets what it had acknowledged. If it should remember, kill it, too:
  # - {fault: kill, targets: one, interval: 4s}"""
KILL = "  - {fault: kill, targets: quorum-safe, interval: 4s}  # the others stay a majority"
PART = "  - {fault: partition, targets: quorum-safe, interval: 4s}"
LED = "thresholds: {reads_per_node: 0}  # a leader answers for all\n"
UNKNOWN_CLIENT = """\
client:
  # None of the usual ways to write a key and read it again worked: say how it is done.
  http:
    read: {get: "/kv/{key}", value_path: value, not_found_on: 404}
    write: {put: "/kv/{key}", json: {value: "{value}"}}
  # redis: {read: [GET, "k{key}"], write: [SET, "k{key}", "{value}"]}
  # text:
  #   read: {send: "get {key}", response: "{value}"}
  #   write: {send: "set {key} {value}", response: OK}
  # command: [python3, client.py]  # a client in any language; with `operations: [read, write]`"""


class Seen(Struct, frozen=True):
    """What became of nodes that were started with these `options`: how they are asked; which do not
    get what the first was told (`apart`); whether one of them answers for all (`led`); whether all
    is gone after a kill (`forgets`); and what they say to whoever comes."""

    options: Mapping[str, Any]
    found: protocol_detection.Found | None = None
    apart: Sequence[NodeId] = ()
    led: bool = False
    forgets: bool = False
    greeting: str = ""


def new(command: Sequence[str], results: Path) -> int:
    """Write the system's file and a plan, or take those that are there, and try them without
    faults; the exit code. Raises UserError and InfrastructureError."""
    nodes = 3 if any(PEERS.search(word) for word in command) else 1
    name = _checked(command, nodes).name
    system, plan = Path(f"{name}.yaml"), Path("plans", f"{name}.yaml")
    for path in (system, plan):
        if path.is_symlink() and not path.exists():
            raise UserError(f"{path}: this is a broken symbolic link. Remove it and try again")
    again = _typed([program(), "new", *command])
    seen: Seen | None = None
    if system.exists():
        say(f"{system} is there, and stays as it is")
    else:
        what = "a node" if nodes == 1 else f"{nodes} nodes"
        say(f"starting {what} to see what {name} speaks ...")
        seen = _look_around(command, nodes)
        _write_system(system, name, seen)
        if seen.found is None:
            say(_how_to_ask(name, system, seen))
            say(f"then try again: {again}")
            return EXIT_UNKNOWN
    is_simulated = not plan.exists() and seems_python(command)
    if not plan.exists():
        _write_plan(plan, name, system, nodes, seen, SIMULATED if is_simulated else "live")
    if is_simulated:
        say(f"{name} is in Python, so it runs simulated: a failure can be replayed and stopped")
    flags = plan_loader.Flags(
        results=results, sets=("nemesis=[]", "time_limit=3s", "recovery_time=0s")
    )
    say(f"trying {plan} for 3 s, without faults")
    code = run.run([str(plan)], flags, json=False, report=None)
    if code == EXIT_BROKEN and is_simulated:
        plan.write_text(plan.read_text().replace(SIMULATED, "live"))
        say(f"{name} cannot be simulated as it is. {plan} now says `driver: live`: trying again")
        code = run.run([str(plan)], flags, json=False, report=None)
    if code == EXIT_WRONG:
        say(f"{name} is under test, and does not keep this promise even when nothing goes wrong.")
        say(f"If it promises less, say so in {plan}: docs/reference/workloads.md has what there is")
    elif code != EXIT_OK:
        say(f"mend {system} (docs/reference/programs.md), and try again: {again}")
    else:
        say(f"it works. Would the plan notice if {name} lied? One short run for each lie:")
        mutate.briefly(str(plan), plan_loader.Flags(results=results))
        say(f"(with more runs: {program()} doubt {plan})")
        say(f"Now with faults: {program()} run {plan} --test-count 5")
        say(f"(five times, since some mistakes need luck); by hand: {program()} shell {plan}")
    return code


def _checked(command: Sequence[str], nodes: int) -> System:
    """The program as it was typed. Raises UserError: where it is not here, and where nothing tells
    a node its port, with what to type instead."""
    first = command[0]
    if shutil.which(first) is None and not Path(first).is_file():
        cures = [need.cure for needs in PROGRAMS.values() for need in needs if need.name == first]
        raise UserError(f"there is no program {first!r} here{f': {cures[0]}' if cures else ''}")
    try:
        return _system(_options(command), nodes)
    except OptionErrors as error:
        if all(one.code != OptionCode.MISSING_PORT_PLACEHOLDER for one in error.errors):
            raise
        text = manual(command)
        lines = [str(error)]
        if option := takes_port(text):
            lines += [
                f"so, by its help: {_typed([program(), 'new', *command, *option.split(' ')])}"
            ]
        elif about := lines_about(text, "port", "listen", "addr", "bind"):
            lines += ["its help says of it:", *about]
        raise UserError("\n".join(lines)) from None


def _options(command: Sequence[str]) -> dict[str, Any]:
    """The command, and its ports: words in braces that mean nothing by themselves stand for more of
    them."""
    words = re.findall(r"\{(?:public_)?(\w+)\}", " ".join(command))
    more = [word for word in dict.fromkeys(words) if not KNOWN.fullmatch(word)]
    return {"command": list(command), **({"ports": ["client", *more]} if more else {})}


def _system(options: Mapping[str, Any], nodes: int) -> System:
    """The program with a client that asks nothing."""
    asks = {"http": {"read": {"get": "/"}}}
    return components.build_system(SystemSpec("program", nodes, {**options, "client": asks}))


def _look_around(command: Sequence[str], nodes: int) -> Seen:
    """Start it, and find out what can be. Raises InfrastructureError, with what to do, where it
    does not start."""
    best: Seen | None = None
    why: InfrastructureError | None = None
    end = time.monotonic() + PATIENCE
    for number, options in enumerate(_ways_to_start(command, nodes)):
        if number == 1:
            say("that does not work: trying other ways to start them ...")
        try:
            seen = _started(
                {**options, "startup_timeout": WAIT} if "peer_format" in options else options, nodes
            )
        except InfrastructureError as error:
            why = why or error
        else:
            if seen.found and not seen.apart:
                if "bootstrap_node" in options:
                    say("it works if n1 starts first")
                elif number:
                    others = _others(options["command"])
                    say(f"it works with {others}, each as {options['peer_format']}")
                return seen
            best = best if best and (best.found or not seen.found) else seen
        if time.monotonic() > end:
            break
    if best is None:
        assert why is not None
        raise why.with_context(
            hint="\n".join(filter(None, [why.info.fields.get("hint"), *_advice(command, nodes)]))
        )
    if best.found and best.apart:
        text = f"{' and '.join(best.apart)} do not get what n1 was told: do they know one another?"
        raise InfrastructureError(
            text, code=ErrorCode.NODES_NOT_REPLICATING, hint="\n".join(_advice(command, nodes))
        )
    return best


def _others(command: Sequence[str]) -> str:
    """The words that tell a node of the others."""
    return " and ".join(dict.fromkeys(match[0] for match in PEERS.finditer(" ".join(command))))


def _ways_to_start(command: Sequence[str], nodes: int) -> Iterator[Mapping[str, Any]]:
    """As it was typed; then n1 first, if it is what others are told of; then with the other nodes
    written in other ways, as its help has them."""
    options = _options(command)
    yield options
    place = next((at for at, word in enumerate(command) if PEERS.search(word)), None)
    if nodes == 1 or place is None:
        return
    if any("{n1}" in word for word in command):
        yield {**options, "bootstrap_node": "n1"}
    option = command[place].partition("=")[0]
    option = option if option.startswith("-") else command[max(place - 1, 0)]
    more = [port for port in options.get("ports", ()) if port != "client"]
    all_of_them = [word.replace("{peers}", "{members}") for word in command]
    for form in forms_of_peers(manual(command), option):
        for port in more[:1] or ("peer", "client"):
            for words in (all_of_them, command):
                ports = dict.fromkeys(("client", *more, port))
                member = form.replace("{port}", f"{{{port}}}")
                yield {"command": list(words), "ports": list(ports), "peer_format": member}


def _started(options: Mapping[str, Any], nodes: int) -> Seen:
    """What nodes do that are started so; as `nobody`, if they refuse to run as root. Raises
    InfrastructureError."""
    try:
        return _look(options, nodes)
    except InfrastructureError as error:
        if os.geteuid() or not AS_ROOT.search(error.info.fields.get("log_tail", "")):
            raise
    return _look({**options, "run_as_non_root": True}, nodes)


def _look(options: Mapping[str, Any], nodes: int) -> Seen:
    system = _system(options, nodes)
    setup = Setup(
        spec=SystemSpec("program", nodes),
        system=system,
        nemesis=components.no_nemesis(),
        seed=0,
        concurrency=nodes,
        pipeline=PIPELINE,
    )
    troubles: list[ErrorInfo] = []
    with Console(setup, lambda op: None, troubles.append) as console:
        places = {node: console.place(node) for node in system.nodes}
        for node, place in places.items():
            found = console.call(protocol_detection.guess(place))
            if found is None:
                continue
            others = {name: other for name, other in places.items() if name != node}
            if others:
                return Seen(
                    options, *console.call(protocol_detection.elsewhere(found, place, others))
                )
            return Seen(options, found, forgets=_forgets(console, found, node))
        if troubles:
            raise InfrastructureError.from_info(troubles[0])
        return Seen(
            options, greeting=console.call(protocol_detection.greeting(places[system.nodes[0]]))
        )


def _forgets(console: Console, found: protocol_detection.Found, node: NodeId) -> bool:
    """Whether what a node had acknowledged is gone once it was killed."""
    place = console.place(node)
    if not console.call(protocol_detection.put(found, place)):
        return False
    console.act(Kill(node))
    (back,) = console.act(Start(node))
    return back.done and not console.call(protocol_detection.keeps(found, place))


def _advice(command: Sequence[str], nodes: int) -> Iterator[str]:
    """What else to try for a program that does not start."""
    yield from _known(Path(command[0]).name)
    text = manual(command)
    if re.search(r"daemon|background", " ".join([text, *command]), re.IGNORECASE):
        yield "it has to stay in the foreground: leave out what makes it a daemon"
    if nodes > 1:
        yield "if nodes are told of one primary, write {n1} instead of {peers}"
    if nodes > 1 and (about := lines_about(text, "peers?", "cluster", "join", "members?")):
        yield from ("its help says of other nodes:", *about)
    yield f"does this work by hand, with the words in braces filled in? {_typed(command)}"


def _typed(words: Sequence[str]) -> str:
    """A command as it is typed: shells leave words in braces alone."""
    return " ".join(w if re.fullmatch(r"[\w{}@%+=:./-]+", w) else shlex.quote(w) for w in words)


def _known(name: str) -> Iterator[str]:
    """That Weaklink has an adapter for this program."""
    for system, needs in PROGRAMS.items():
        if name in {need.name for need in needs} - {"java"}:
            yield f"Weaklink has tests of its own for {name}: {program()} known {system}"
            return


def _how_to_ask(name: str, system: Path, seen: Seen) -> str:
    """What to do where none of the usual ways worked."""
    lines = [f"{name} starts, but none of the usual ways to write and read works.", seen.greeting]
    lines += _known(name)
    lines += [f"Say in {system} how a key is written and read (docs/reference/programs.md)"]
    return "\n".join(filter(None, lines))


def _write_system(system: Path, name: str, seen: Seen) -> None:
    options = {**seen.options, **(seen.found.options if seen.found else {})}
    options.pop("startup_timeout", None)
    client = options.pop("client", None)
    lines = [f"{key}: {_yaml(value)}" for key, value in options.items()]
    if seen.found and client:
        asks = [line for key, value in client.items() for line in _block(key, value)]
        lines += ["client:", *asks]
        say("\n".join([f"it speaks {seen.found.speaks}:", *asks]))
    else:
        lines.append(UNKNOWN_CLIENT)
    system.write_text(SYSTEM.format(name=name, options="\n".join(lines)))
    say(f"wrote {system}: how a node is started, and what clients ask it")


def _block(key: str, value: Any) -> list[str]:
    """A part of the client, an operation a line."""
    if not isinstance(value, dict):
        return [f"  {key}: {_yaml(value)}"]
    return [f"  {key}:", *(f"    {name}: {_yaml(part)}" for name, part in value.items())]


def _write_plan(
    plan: Path, name: str, system: Path, nodes: int, seen: Seen | None, driver: str
) -> None:
    workload = seen.found.workload if seen and seen.found else "register"
    forgets = seen is not None and seen.forgets
    faults = [KILL, PART] if nodes > 1 else [PAUSE if forgets else ALONE]
    plan.parent.mkdir(exist_ok=True)
    words = {
        "run": f"{program()} run {plan}",
        "name": name,
        "promise": PROMISES[workload],
        "system": f"../{system}",
        "driver": driver,
        "workload": workload,
        "nodes": nodes,
    }
    text = PLAN.format(**words, nemesis="\n".join(faults))
    plan.write_text(text + (LED if seen and seen.led else ""))
    what = "killed and cut off" if nodes > 1 else "paused" if forgets else "killed"
    say(f"wrote {plan}: {several(nodes, 'node')}, {what} again and again")
    if forgets:
        say(f"(only paused, since {name} forgets what it had acknowledged when it is killed.")
        say("If it should remember, it lacks an option or has a bug: the plan has the line for it)")


def _yaml(value: Any) -> str:
    """On one line, as people write it."""
    text: str = yaml.dump(
        value, Dumper=_Dumper, default_flow_style=True, sort_keys=False, width=1_000_000
    )
    return text.removesuffix("...\n").strip()


class _Dumper(yaml.SafeDumper):
    """Keeps texts of several lines on one."""


def _text(to: _Dumper, text: str) -> yaml.ScalarNode:
    style = '"' if "\n" in text else None
    return to.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _text)
