"""Choose among the equivalent requests for an operation, and record the choice in its completion.

See `harness.interfaces.features` for the declarations.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import cached_property
from random import Random
from typing import Any
from zlib import crc32

from msgspec import UNSET
from msgspec.structs import replace

from weaklink.harness.base.errors import suggest_spelling
from weaklink.harness.base.options import OptionCode, OptionError, raise_errors
from weaklink.harness.history.op import SPELLINGS_REPORT, Op
from weaklink.harness.interfaces.features import ALL_SPELLINGS, Feature, group_by_step


class SpellingChooser:
    """The spellings that a plan enables. A step for which it names none keeps its default.

    Args:
        features: The features of the database.
        names: The value of the option `spellings`.
        version: The server's version, if the plan names one.

    Raises:
        OptionErrors: If a name is unknown, or the server lacks that spelling.

    Attributes:
        choices: The enabled spellings of each step.
        is_recorded: Whether completions list their spellings, because the plan names some.
    """

    def __init__(
        self, features: Sequence[Feature], names: Sequence[str], version: str | None = None
    ) -> None:
        raise_errors(find_invalid_spellings(features, names, version))
        self.is_recorded = bool(names)
        self.choices: dict[str, list[str]] = {}
        for step, spellings in group_by_step(features).items():
            enabled = [
                spelling.name
                for spelling in spellings
                if spelling.name in names
                or (ALL_SPELLINGS in names and not spelling.explain_missing(version))
            ]
            self.choices[step] = enabled or [spellings[0].name]

    def is_enabled(self, name: str) -> bool:
        """Return whether clients may use a spelling, which may need an index or a setting."""
        return any(name in choices for choices in self.choices.values())

    def choose_for_key(self, step: str, key: Any) -> str:
        """Return the spelling of a step that must be the same in all operations on `key`.

        Use it for the way in which a key is stored. The result depends only on `str(key)`.
        """
        choices = self.choices[step]
        return choices[crc32(f"{step}/{key}".encode()) % len(choices)]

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

    def choose(self, step: str, among: Sequence[str] = ()) -> str:
        """Return one of the enabled spellings of `step`. Each call makes a new choice.

        Args:
            step: The step to perform.
            among: The spellings that are possible here, if not all are. The first is the result if
                none of them is enabled.
        """
        choices = self._chooser.choices[step]
        if among:
            choices = [name for name in choices if name in among] or [among[0]]
        name = choices[0] if len(choices) == 1 else self.rng.choice(choices)
        self._used[name] = None
        return name

    def choose_for_key(self, step: str, key: Any) -> str:
        """Return and remember the result of `SpellingChooser.choose_for_key`."""
        name = self._chooser.choose_for_key(step, key)
        self._used[name] = None
        return name

    def record(self, completion: Op) -> Op:
        """Return `completion` with the chosen spellings, if the plan has the option `spellings`."""
        if not (self._chooser.is_recorded and self._used):
            return completion
        report = {} if completion.report is UNSET else completion.report
        return replace(completion, report={**report, SPELLINGS_REPORT: list(self._used)})


def find_invalid_spellings(
    features: Sequence[Feature], names: Sequence[str], version: str | None
) -> Iterator[OptionError]:
    """Yield an error for each name in the option `spellings` that the server does not have."""
    known = {
        spelling.name: spelling for group in group_by_step(features).values() for spelling in group
    }
    for index, name in enumerate(names):
        path = ("spellings", index)
        if name == ALL_SPELLINGS:
            continue
        if name not in known:
            hint = suggest_spelling(name, known) if known else "this system has none"
            yield OptionError(path, f"unknown spelling {name!r}: {hint}", OptionCode.UNKNOWN_NAME)
        elif reason := known[name].explain_missing(version):
            yield OptionError(path, f"the spelling {name!r} {reason}", OptionCode.UNSUPPORTED)
