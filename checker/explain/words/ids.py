"""An id that was given out twice, in words."""

from __future__ import annotations

from weaklink.checker import wording
from weaklink.checker.encode.tasks import Task
from weaklink.checker.exact.unique_ids import Twice
from weaklink.checker.explain.core import Explanation, explanation_of
from weaklink.checker.explain.words.operations import say
from weaklink.harness.history import History


def tell(history: History, duplicate: Twice, last: Task) -> Explanation:
    """The story of an id that was given out twice."""
    first, second = say(history, duplicate.first), say(history, duplicate.second)
    gap = wording.gap(second.returned, first.returned)
    sentence = f"{second.whole}, {gap} {first} had {first.came}"
    return explanation_of((duplicate.first, duplicate.second), (), sentence, duplicate.kind)
