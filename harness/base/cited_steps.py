"""Citations: how a violated rule names the earlier steps on which it rests.

A citation describes a step, and the replay of the failed run looks for it. A monitor therefore
keeps no evidence, and a run that passes pays nothing for it.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from types import UnionType
from typing import Any

_Types = type | UnionType
_Claim = str | Callable[[Any], str]
_Condition = Callable[[Any], object] | None


class StepAction(Enum):
    """What a cited step did."""

    RECEIVES = "receives"
    SENDS = "sends"
    PERSISTS = "persists"
    REACHES = "reaches"


@dataclass(frozen=True)  # Not a Struct: `weaklink --help` must not import msgspec.
class CitedStep:
    """An earlier step that helps to explain an `InvariantViolationError`.

    Create one with `receiving`, `sending`, `persisting` or `reaching`. It selects the latest
    matching step up to the violation. If there is none, the picture omits it.

    Attributes:
        node: The node or client that took the step, or None for any.
        action: What the step did.
        subject: The type of the message or record, or the name of a field of `describe_state`.
        claim: What the step means, in words that follow the node's name, such as "votes for n2".
            A function gets the message or the record, and returns the words.
        where: A condition on the message or the record.
        peer: The sender or the recipient of the message, or None for any.
        value: The value that the field reached.
        first: Whether the earliest matching step is selected instead.
    """

    node: str | None
    action: StepAction
    subject: Any
    claim: _Claim
    where: _Condition = None
    peer: str | None = None
    value: object = None
    first: bool = False

    @classmethod
    def receiving(
        cls,
        node: str | None,
        kind: _Types,
        claim: _Claim,
        where: _Condition = None,
        *,
        source: str | None = None,
        first: bool = False,
    ) -> CitedStep:
        """Cite the step in which `node` handled a message of the type `kind`."""
        return cls(node, StepAction.RECEIVES, kind, claim, where, source, first=first)

    @classmethod
    def sending(
        cls,
        node: str | None,
        kind: _Types,
        claim: _Claim,
        where: _Condition = None,
        *,
        to: str | None = None,
        first: bool = False,
    ) -> CitedStep:
        """Cite the step in which `node` sent a message of the type `kind`."""
        return cls(node, StepAction.SENDS, kind, claim, where, to, first=first)

    @classmethod
    def persisting(
        cls,
        node: str | None,
        kind: _Types,
        claim: _Claim,
        where: _Condition = None,
        *,
        first: bool = False,
    ) -> CitedStep:
        """Cite the step in which `node` wrote a record of the type `kind` to its disk."""
        return cls(node, StepAction.PERSISTS, kind, claim, where, first=first)

    @classmethod
    def reaching(
        cls, node: str | None, field: str, value: object, claim: str, *, first: bool = False
    ) -> CitedStep:
        """Cite the step in which a field of `describe_state` became `value`.

        If `value` is an integer, a field that rises past it counts too.
        """
        return cls(node, StepAction.REACHES, field, claim, value=value, first=first)
