"""How a database declares the equivalent requests for an operation, and how clients choose one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from random import Random
from typing import Any, Generic, TypeVar
from zlib import crc32

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.history.op import SPELLINGS_REPORT, Op
from weaklink.harness.interfaces.features import ALL_SPELLINGS, Feature
from weaklink.systems.databases.declarations import Deployment, FeatureDeclaration

PayloadT = TypeVar("PayloadT")
PayloadT_co = TypeVar("PayloadT_co", covariant=True)


class Spelling(FeatureDeclaration, Generic[PayloadT_co], frozen=True):
    """One way to perform a step of an operation.

    Attributes:
        payload: What the client needs for it, such as a statement, or a function that builds a
            request. It is None if the client has code of its own for the spelling. Where that does
            not identify it, the spelling is a constant, with which the client compares its choice.
    """

    payload: PayloadT_co


class Step(Generic[PayloadT]):
    """A part of an operation, such as finding a row, and the ways to perform it.

    Attributes:
        name: Its name in the reference. Steps of one database with the same name are one step.
        spellings: The alternatives. The first is the default, which every version must have.
    """

    def __init__(self, name: str, *spellings: Spelling[PayloadT]) -> None:
        self.name = name
        self.spellings = spellings


class SpellingChooser:
    """The spellings that a plan enables. A step for which it names none keeps its default.

    Args:
        steps: The steps of the database's operations.
        names: The value of the option `spellings`.
        deployment: Decides which spellings are available.

    Raises:
        OptionErrors: If a name is unknown, or the server lacks that spelling.

    Attributes:
        features: The descriptions of all spellings.
        is_recorded: Whether completions list their spellings, because the plan names some.
    """

    def __init__(
        self, steps: Sequence[Step[Any]], names: Sequence[str], deployment: Deployment[Any]
    ) -> None:
        self.features = describe_spellings(steps, deployment)
        raise_errors(find_invalid_spellings(self.features, names))
        self.is_recorded = bool(names)
        wanted = set(names)
        if ALL_SPELLINGS in names:
            wanted = {feature.name for feature in self.features if not feature.conflict}
        declared: dict[str, list[Spelling[Any]]] = {}
        for step in steps:
            declared.setdefault(step.name, []).extend(step.spellings)
        self._enabled = {
            step: [spelling for spelling in spellings if spelling.name in wanted] or spellings[:1]
            for step, spellings in declared.items()
        }
        self._enabled_names = {
            spelling.name for spellings in self._enabled.values() for spelling in spellings
        }

    def list_enabled(self, step: Step[PayloadT]) -> Sequence[Spelling[PayloadT]]:
        """Return the spellings of a step that clients may use."""
        return self._enabled[step.name]

    def is_enabled(self, spelling: Spelling[Any]) -> bool:
        """Return whether clients may use a spelling, which may need an index or a setting."""
        return spelling.name in self._enabled_names

    def choose_for_key(self, step: Step[PayloadT], key: Any) -> Spelling[PayloadT]:
        """Return the spelling of a step that must be the same in all operations on `key`.

        Use it for the way in which a key is stored. The result depends only on `str(key)`.
        """
        choices = self.list_enabled(step)
        return choices[crc32(f"{step.name}/{key}".encode()) % len(choices)]

    def start_operation(self, op: Op) -> OperationSpellings:
        """Return the source of all choices for the invocation `op`."""
        return OperationSpellings(self, op)


class OperationSpellings:
    """The choices of one operation. They depend only on its invocation, and on their order."""

    def __init__(self, chooser: SpellingChooser, op: Op) -> None:
        self._chooser = chooser
        self._op = op
        self._used: dict[str, None] = {}

    @cached_property
    def rng(self) -> Random:
        """The random stream of this operation, which a spelling may use for its own choices."""
        op = self._op
        return Random(f"{op.index}/{op.time}/{op.key}/{op.value}")

    def choose(
        self, step: Step[PayloadT], among: Sequence[Spelling[PayloadT]] = ()
    ) -> Spelling[PayloadT]:
        """Return one of the enabled spellings of `step`. Each call makes a new choice.

        Args:
            step: The step to perform.
            among: The spellings that are possible here, if not all are. The first is the result if
                none of them is enabled.
        """
        choices = self._chooser.list_enabled(step)
        if among:
            possible = {spelling.name for spelling in among}
            choices = [spelling for spelling in choices if spelling.name in possible] or among[:1]
        spelling = choices[0] if len(choices) == 1 else self.rng.choice(choices)
        self._used[spelling.name] = None
        return spelling

    def choose_for_key(self, step: Step[PayloadT], key: Any) -> Spelling[PayloadT]:
        """Return and remember the result of `SpellingChooser.choose_for_key`."""
        spelling = self._chooser.choose_for_key(step, key)
        self._used[spelling.name] = None
        return spelling

    def record(self, completion: Op) -> Op:
        """Return `completion` with the chosen spellings, if the plan has the option `spellings`."""
        if not (self._chooser.is_recorded and self._used):
            return completion
        report = {} if completion.report is UNSET else completion.report
        return replace(completion, report={**report, SPELLINGS_REPORT: list(self._used)})


def describe_spellings(steps: Iterable[Step[Any]], deployment: Deployment[Any]) -> list[Feature]:
    """Return the spellings that some version of the deployed system has, in their order."""
    return [
        feature
        for step in steps
        for spelling in step.spellings
        if (feature := spelling.describe(deployment, step.name))
    ]


def find_invalid_spellings(
    spellings: Iterable[Feature], names: Sequence[str]
) -> Iterator[OptionError]:
    """Yield an error for each name in the option `spellings` that the server does not have."""
    known = {spelling.name: spelling for spelling in spellings}
    for index, name in enumerate(names):
        path = ("spellings", index)
        if name == ALL_SPELLINGS:
            continue
        if name not in known:
            hint = suggest_spelling(name, known) if known else "this system has none"
            yield OptionError(path, f"unknown spelling {name!r}: {hint}", OptionCode.UNKNOWN_NAME)
        elif conflict := known[name].conflict:
            yield OptionError(path, f"the spelling {name!r} {conflict}", OptionCode.UNSUPPORTED)
