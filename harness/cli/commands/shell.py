"""`weaklink shell`: a live cluster and a prompt, to see what a system really answers."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from msgspec import UNSET, Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import ErrorInfo, UserError
from weaklink.harness.base.exit_codes import EXIT_OK, EXIT_USAGE
from weaklink.harness.base.log import redacting
from weaklink.harness.cli.terminal import Terminal
from weaklink.harness.contracts.driver import Setup, SystemSpec
from weaklink.harness.contracts.nemesis import COUNTS, CUT, ROLES, Kill, View
from weaklink.harness.contracts.system import System
from weaklink.harness.drivers.live.blocking_cluster import PIPELINE, Console
from weaklink.harness.drivers.live.hosts.namespaces import why_not_as_local
from weaklink.harness.history.node_state import NodeId
from weaklink.harness.history.op import Op
from weaklink.harness.plan.redaction import Secrets
from weaklink.harness.plan.schema import HOSTS
from weaklink.harness.plan.ssh_target import remote
from weaklink.harness.runner import components, plan_loader, shell_dialects
from weaklink.harness.runner.repro_command import program
from weaklink.harness.shell import fault, parser, session_log
from weaklink.harness.shell.command_set import CONNECT, ENDED, Dialect, Request
from weaklink.harness.shell.session_log import Journal, Seat
from weaklink.nemesis.target import nodes_of

MOST_NODES = 9
PROGRAMS = {  # systems that are nothing without a program, and what to type
    "program": "PLAN.yaml, as docs/your-store.md has it",
    "maelstrom": "maelstrom --set system.bin=./node",
}


def shell(what: str, *, nodes: int | None, sets: Sequence[str], hosts: str | None) -> int:
    """Start a cluster of a system, or of that in a plan, and do what is typed, until the end of the
    input; the exit code: 254 where a command was not right and nobody sits at a terminal to mend
    it."""
    asked = (
        _of_plan(what, nodes, sets, hosts) if _is_plan(what) else _named(what, nodes, sets, hosts)
    )
    if not 1 <= asked.spec.nodes <= MOST_NODES:
        raise UserError(f"nodes: a shell has 1 to {MOST_NODES}, not {asked.spec.nodes}")
    dialect = shell_dialects.shell_dialect(asked.spec.name)
    spec = replace(asked.spec, options={**dialect.options, **asked.spec.options})
    system = dialect.prepare(components.build_system(spec))
    terminal = Terminal(parser.every_word(dialect))
    uncut = (
        "" if asked.hosts != "local" or system.capabilities.supports_relays else why_not_as_local()
    )
    table = Shell(asked.name, dialect, system, terminal, uncut)
    setup = Setup(
        spec=spec,
        system=system,
        nemesis=components.no_nemesis(frozenset() if uncut else frozenset({CUT})),
        seed=time.time_ns(),
        concurrency=spec.nodes,
        pipeline=PIPELINE,
        hosts=asked.hosts,
        options=asked.options,
    )
    with redacting(asked.redact), Console(setup, table.observed, table.trouble) as console:
        return table.run(console)


class _Asked(Struct, frozen=True):
    """What is to be started, and where; `options` are the driver's."""

    name: str
    spec: SystemSpec
    hosts: str | tuple[str, ...] = "local"
    options: Mapping[str, Any] = {}
    redact: Callable[[str], str] = str


def _is_plan(what: str) -> bool:
    return what.endswith(plan_loader.SUFFIXES) or "/" in what


def _of_plan(path: str, nodes: int | None, sets: Sequence[str], hosts: str | None) -> _Asked:
    """The system of a plan, as a run of it would have it."""
    count = () if nodes is None else (f"nodes={nodes}",)
    plans = plan_loader.load_runnable([path], plan_loader.Flags(sets=(*sets, *count), hosts=hosts))
    if len(plans) != 1:
        raise UserError(f"{path}: a shell takes one plan, and here are {len(plans)}")
    (plan,) = plans
    return _Asked(
        plan.name,
        components.system_spec(plan, components.build_workload(plan)),
        plan.hosts,
        plan.driver_options,
        Secrets(plan).hidden,
    )


def _named(name: str, nodes: int | None, sets: Sequence[str], hosts: str | None) -> _Asked:
    """A system by its name."""
    options = plan_loader.options_from_flags(sets, "system", name)
    if name in PROGRAMS and not options:
        raise UserError(f"{name}: which program? {program()} shell {PROGRAMS[name]}")
    spec = SystemSpec(name, 3 if nodes is None else nodes, options)
    if hosts is None or hosts in HOSTS:
        return _Asked(name, spec, hosts or "local")
    return _Asked(name, spec, tuple(str(remote(part.strip())) for part in hosts.split(",")))


class Shell:
    """Carries out what is typed, one command after another. A client sits before each node."""

    def __init__(
        self, name: str, dialect: Dialect, system: System, terminal: Terminal, uncut: str
    ) -> None:
        self._name = name
        self._dialect = dialect
        self._uncut = uncut  # why no link can be cut
        self._system = system
        self._terminal = terminal
        self._journal = Journal(dialect)
        self._seats = [Seat(node, node) for node in system.nodes]
        self._here = 0
        self._parted = ""
        self._quiet = True
        self._ended: set[Any] = set()  # sessions
        self._targets = [*(role for role in ROLES if role in system.roles), *COUNTS]
        self._console: Console

    def run(self, console: Console) -> int:
        """Read commands and carry them out until the input ends; returns the exit code."""
        self._console = console
        self._open()
        wrong = False
        while (
            line := self._terminal.read(session_log.prompt(self._seats[self._here]))
        ) is not None:
            try:
                typed = " ".join(line.split())
                parsed = parser.parse(line, self._dialect, self._system.nodes, self._targets)
                if isinstance(parsed, parser.Quit):
                    break
                if parsed is not None and (answer := self._do(parsed, typed)):
                    self._terminal.say(answer)
            except UserError as error:
                wrong = True
                self._terminal.say(str(error))
        return EXIT_USAGE if wrong and not self._terminal.is_interactive else EXIT_OK

    def observed(self, op: Op) -> None:
        """An event has come; called while a line may be being typed."""
        for place, seat_ in enumerate(self._seats):
            if seat_.session and seat_.session == op.session:
                self._sit(place, op)
        if self._quiet:
            return
        event = self._dialect.event(op)
        node = "" if op.node is UNSET else str(op.node)
        self._journal.happened(
            self._console.now(), "", event, node, self._dialect.place(op.position)
        )
        self._terminal.say(f"* {event}")

    def trouble(self, error: ErrorInfo) -> None:
        """Tell the user that a node has ended by itself."""
        self._terminal.say(f"* {error}")

    def _open(self) -> None:
        """Wait until somebody leads, and open a session at each node."""
        leading = {"leader", "head"} & self._system.roles
        self._console.wait_for(lambda view: all(view.with_role(role) for role in leading))
        sessions = ""
        if self._dialect.has_sessions:
            sessions = "have a session at each node and "
            for place, seat_ in enumerate(self._seats):
                self._ask(place, Request(CONNECT, seat_.home))
        self._quiet = False
        self._terminal.say(
            f"{self._name} is up. You {sessions}talk to {self._seats[0].home}; "
            "`help` says what to do."
        )
        self._terminal.say(self._nodes())

    def _do(self, parsed: parser.Command, typed: str) -> str:
        """Carry out a command; returns what to print."""
        if isinstance(parsed, parser.Ask):
            node = self._seats[self._here].node
            invoked, done = self._ask(self._here, parsed.request)
            view = self._console.view()
            why = session_log.silence(node, view, self._parted)
            if done.code == "not-leader":
                why = session_log.refusal(view, has_roles=bool(self._system.roles))
            return self._journal.answered(typed, invoked, done, node, why)
        if isinstance(parsed, parser.Use):
            return self._use(parsed.node)
        if isinstance(parsed, parser.Strike | parser.Part | parser.Heal):
            began = self._console.now()
            report = self._break(parsed)
            self._journal.happened(began, typed, report)
            return report
        if isinstance(parsed, parser.Wait):
            time.sleep(parsed.seconds)
            return ""
        if isinstance(parsed, parser.Past):
            return self._journal.table()
        if isinstance(parsed, parser.Help):
            return parser.help_text(parsed.usages)
        return self._nodes()

    def _ask(self, place: int, asked: Request) -> tuple[Op, Op]:
        node = UNSET if self._dialect.has_sessions else self._seats[place].home
        invoked, done = self._console.ask(place, asked.f, asked.value, asked.key, node)
        if self._dialect.has_sessions:
            self._sit(place, done)
        return invoked, done

    def _sit(self, place: int, op: Op) -> None:
        """Update a seat after its client's answer or event; a session may end before the answer
        that ends it is handled here."""
        if op.f == "session" and op.value in ENDED:
            self._ended.add(op.session)
        self._seats[place] = self._seats[place].after(op, self._ended)

    def _use(self, node: NodeId) -> str:
        """Sit down before a node; the client that does so before it comes back to it."""
        self._here = self._system.nodes.index(node)
        view = self._console.view()
        if not self._dialect.has_sessions:
            return f"you talk to {node}" + ("" if node in view.up else ", which is down")
        if self._seats[self._here].node != node and node in view.up:
            self._ask(self._here, Request(CONNECT, node))
        now = self._seats[self._here]
        description = session_log.describe(now, self._dialect)
        if now.node != node:
            down = "is down" if node not in view.up else "did not take the session"
            description += f" ({node} {down}: perhaps it is behind what this session has seen)"
        return description

    def _break(self, parsed: parser.Strike | parser.Part | parser.Heal) -> str:
        view = self._console.view()
        if isinstance(parsed, parser.Heal):
            self._parted = ""
            return fault.healed(*self._console.act(fault.mend()))
        if isinstance(parsed, parser.Strike):
            hit = fault.strikes(parsed, view, self._resolve(view))
            outcomes = self._console.act(*(act for _, act in hit))
            reports = [
                fault.outcome_text(node, parsed.word, outcome)
                for (node, _), outcome in zip(hit, outcomes, strict=True)
            ]
            for node, act in hit:
                if isinstance(act, Kill):
                    reports += self._lost(node)
            return "\n".join(reports) or fault.nothing(parsed)
        if self._uncut:
            return f"partition: nodes of {self._name} cannot be cut off here: {self._uncut}"
        sides = fault.sides(parsed.groups, view, self._resolve(view))
        if len(sides) < 2:
            return "partition: nothing to do: there are no two sides"
        self._console.act(fault.mend())  # one partition at a time
        (outcome,) = self._console.act(fault.cut(sides))
        self._parted = fault.shape(sides) if outcome.done else ""
        return f"{self._parted or outcome.why}: clients still reach every node"

    def _resolve(self, view: View) -> fault.Resolve:
        return lambda target: nodes_of(target, view, Random())

    def _lost(self, node: NodeId) -> list[str]:
        """A node has gone and its connections with it: its clients go to another, as they would
        where a connection breaks. What is to be said of it."""
        left = [n for n in self._system.nodes if n in self._console.view().up]
        if not self._dialect.has_sessions:
            if not left or self._seats[self._here].home != node:
                return []
            return [self._use(left[0])]
        for place, seat_ in enumerate(self._seats):
            if seat_.node == node and left:
                self._console.send(place, CONNECT, left[place % len(left)])
        return []

    def _nodes(self) -> str:
        dumps = self._console.dumps() if self._system.reports_state else {}
        applied = {n: self._dialect.applied(dumps[n]) for n in self._system.nodes if n in dumps}
        return session_log.table(
            self._console.view(), self._seats, applied, self._dialect, self._parted
        )
