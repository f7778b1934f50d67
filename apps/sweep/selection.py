"""Select some of a sweep's cases."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence

from msgspec import Struct
from msgspec.structs import replace

from weaklink.apps.intercept.protocols.registry import DECODERS
from weaklink.apps.intercept.steps import DISK, StepEffect
from weaklink.apps.sweep.sweep_cases import PlacedFault, SweepCase
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.nemesis.actions import CLIENTS


class CaseSelection(Struct, frozen=True):
    """The conditions that the faults of a case must meet. An empty condition admits all.

    Attributes:
        services: One of them sends or receives the first fault's step.
        steps: That step's label or line of code contains one of these texts, in any case.
        effects: Each fault has one of these effects or errors.
        skipped_effects: No fault has one of these effects or errors.
        requests: The label of the client's request contains one of these texts.
        cases: The case has one of these keys.
    """

    services: Sequence[str] = ()
    steps: Sequence[str] = ()
    effects: Sequence[str] = ()
    skipped_effects: Sequence[str] = ()
    requests: Sequence[str] = ()
    cases: Sequence[str] = ()

    @property
    def names_faults(self) -> bool:
        """Whether it selects from all cases, even in a sweep that is not thorough."""
        return bool(self.steps or self.effects or self.cases)

    def includes_request(self, title: str) -> bool:
        """Return whether the request with this title may have selected cases."""
        return not self.requests or any(text.lower() in title.lower() for text in self.requests)

    def check_names(self, services: Collection[str]) -> None:
        """Raise UserError for an unknown service or effect, given the system's services."""
        errors = {error for decoder in DECODERS for error in decoder.errors}
        effects = [*map(str, StepEffect), *sorted(errors)]
        for noun, names, known in (
            ("service", self.services, [*services, CLIENTS, DISK]),
            ("effect", [*self.effects, *self.skipped_effects], effects),
        ):
            for name in names:
                if name not in known:
                    raise UserError(f"unknown {noun} {name!r}; {suggest_spelling(name, known)}")

    def includes(self, case: SweepCase) -> bool:
        """Return whether a case meets all conditions."""
        first = case.faults[0]
        step = first.fault.step
        text = f"{step.request} ({first.site})".lower()
        return (
            (not self.services or step.sender in self.services or step.receiver in self.services)
            and (not self.steps or any(fragment.lower() in text for fragment in self.steps))
            and self.includes_request(case.title)
            and (not self.cases or case.key in self.cases)
            and all(map(self._includes_effect, case.faults))
        )

    def split_by_value(self) -> Iterator[tuple[str, CaseSelection]]:
        """Yield each value as a command-line option, with the selection narrowed to it."""
        for name in ("services", "steps", "effects", "requests", "cases"):
            for value in getattr(self, name):
                option = f"--{name.removesuffix('s')} {shlex.quote(value)}"
                yield option, replace(self, **{name: [value]})

    def _includes_effect(self, placed: PlacedFault) -> bool:
        names = {placed.fault.effect, placed.fault.error}
        is_wanted = not self.effects or not names.isdisjoint(self.effects)
        return is_wanted and names.isdisjoint(self.skipped_effects)
