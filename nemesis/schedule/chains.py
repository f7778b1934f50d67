"""Start the faults that follow other faults, and tell them which nodes those affected.

The semantics are under "Chains of faults" in docs/faults.md.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, OptionPath
from weaklink.harness.generator.base import Context, Generator, GeneratorStep
from weaklink.harness.generator.threads import AnyGenerator
from weaklink.harness.history.nemesis_pairing import find_package_name, is_fault_report
from weaklink.harness.history.op import NEMESIS, Op
from weaklink.nemesis.runtime.triggers import END_SUFFIX
from weaklink.nemesis.schedule.target_wait import lacks_target
from weaklink.nemesis.targets import NameKind, NodesByName, Target, list_names


class FaultLabel(Struct, frozen=True):
    """The `label` of a fault, and the name of the operation that ends the fault."""

    name: str
    stop_f: str


class WaitingFault(Struct, frozen=True):
    """A fault whose generator is created when the moment that it `follows` has come."""

    follows: str
    create_generator: Callable[[NodesByName], Generator]


class FaultChains(Struct, frozen=True):
    """Runs the schedules of all faults, and adds each waiting fault when its turn comes.

    Attributes:
        running: The schedules that have begun.
        waiting: The other faults.
        labels: The labels, by the name of the fault in the history.
        nodes: The nodes that the first injection of each labeled fault affected.
    """

    running: Generator
    waiting: Sequence[WaitingFault]
    labels: Mapping[str, FaultLabel]
    nodes: NodesByName = {}

    wants_events = True

    def op(self, ctx: Context) -> GeneratorStep:
        """Emit the next op of a schedule that has begun."""
        step = self.running.op(ctx)
        if step is None:
            return None
        result, running = step
        return result, (self if running is self.running else replace(self, running=running))

    def update(self, ctx: Context, event: Op) -> Generator:
        """Pass on a history event, and begin the schedules that were waiting for it."""
        running = self.running.update(ctx, event)
        label = None
        if event.process == NEMESIS and is_fault_report(event) and not lacks_target(event):
            label = self.labels.get(find_package_name(event))
        if label is None:
            return self if running is self.running else replace(self, running=running)

        nodes = {label.name: event.value.get("targets", ()), **self.nodes}
        moment = label.name + END_SUFFIX if event.f == label.stop_f else label.name
        begun = [fault.create_generator(nodes) for fault in self.waiting if fault.follows == moment]
        waiting = [fault for fault in self.waiting if fault.follows != moment]
        assert isinstance(running, AnyGenerator)
        return FaultChains(AnyGenerator((*running.inner, *begun)), waiting, self.labels, nodes)


def find_chain_errors(
    entries: Sequence[Mapping[str, Any]], targets: Mapping[int, Sequence[Target]]
) -> Iterator[OptionError]:
    """Yield an error for each repeated label, and each reference that cannot be resolved.

    `entries` are the options of all faults of a plan, which need not be valid. `targets` has those
    of the valid faults, by their index.
    """
    labels: list[str] = []
    for index, options in enumerate(entries):
        path = ("nemesis", index)
        follows = options.get("follows")
        if isinstance(follows, str):
            yield from _check_reference(
                (*path, "follows"), follows.removesuffix(END_SUFFIX), labels
            )

        for name in list_names(targets.get(index, ()), NameKind.REFERENCE):
            name_path = (*path, *name.path)
            if follows is None:
                yield OptionError(name_path, f"{name} requires `follows`", OptionCode.MISSING_KEY)
            else:
                yield from _check_reference(name_path, name.word, labels)

        label = options.get("label")
        if label in labels:
            message = f"another fault has the label {label!r}"
            yield OptionError((*path, "label"), message, OptionCode.CONFLICT)
        elif isinstance(label, str):
            labels.append(label)


def _check_reference(path: OptionPath, label: str, labels: Sequence[str]) -> Iterator[OptionError]:
    if label not in labels:
        hint = suggest_spelling(label, labels) if labels else "set `label` on the earlier fault"
        message = f"no fault above this one has the label {label!r}: {hint}"
        yield OptionError(path, message, OptionCode.UNKNOWN_NAME)
