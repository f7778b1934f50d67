"""A store's texts as far as a few operations tell them apart: all others are *dark*, and one state.

A text is *live* if one that some operation looks for begins with it. Appends make no such text of
any other, so those are all alike (checker/linearizability/search/native/string_states.py has the
proof). That leaves few states, where appends alone would make any number.

What may not have happened, and leads only into the dark, can be left out where nothing is legal
there but appends and what is blind. Proof: take an order, and the first such operation in it. What
comes next are appends, which are legal anywhere, up to one that is blind, after which the text is
the same, or to the end. So it is still an order without the operation.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Any

from msgspec.structs import replace

from weaklink.checker.linearizability.encode.operations import Task
from weaklink.checker.linearizability.explain.counterexample import OTHER, Core, sought
from weaklink.checker.models.base import BLIND, Model
from weaklink.checker.models.kv import KvAppend


class LiveTexts(KvAppend):
    """The model of a store of strings, for these tasks only."""

    def __init__(self, tasks: Iterable[Task]) -> None:
        texts = (text or "" for task in tasks for text in sought(task))  # a get may return None
        self._sought = sorted({text for text in texts if isinstance(text, str)})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The text after an operation."""
        if f == "append" and state is OTHER:
            return OTHER
        return self._seen(super().step(state, f, value, result))

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """The text that an operation always leads to."""
        return self._seen(super().lands(f, value, result))

    def _seen(self, text: Any) -> Any:
        """OTHER in place of a dark text."""
        if not isinstance(text, str):
            return text
        at = bisect_left(self._sought, text)
        return text if at < len(self._sought) and self._sought[at].startswith(text) else OTHER


def live(model: Model, tasks: Iterable[Task]) -> Any:
    """The model, for these tasks only: of a store of strings one with few states."""
    return LiveTexts(tasks) if type(model) is KvAppend else model


def without_dark(model: Model, core: Core) -> Core:
    """A core of a store of strings without the optional tasks that lead only into the dark. Any
    other core stays as it is."""
    texts = live(model, core.tasks)
    if texts is model or any(_sees_dark(texts, task) for task in core.tasks):
        return core
    dark, reached, todo = set(core.optional), set(core.starts), list(core.starts)
    for state in todo:  # it grows
        for task in core.tasks:
            after = texts.step(state, task.f, task.value, task.result)
            if after not in (None, OTHER):
                dark.discard(task.at)
                todo += {after} - reached
                reached.add(after)
    left = [task for task in core.tasks if task.at not in dark]
    fewer = replace(core, tasks=left, optional=core.optional - dark)
    return without_dark(model, fewer) if dark else core


def _sees_dark(texts: LiveTexts, task: Task) -> bool:
    """Whether a task is legal in the dark, and might not be elsewhere."""
    head = task.f, task.value, task.result
    is_free = task.f == "append" or texts.kind(*head) == BLIND
    return not is_free and texts.step(OTHER, *head) is not None
