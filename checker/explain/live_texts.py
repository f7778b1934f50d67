"""A store's texts as far as a few operations tell them apart: all others are one, *dark*.

A text is *live* if one that some operation looks for begins with it. Appends make no such text of
any other, so those are all alike (checker/search/texts.py has the proof). That leaves few states,
where appends alone would make any number.

What may not have happened, and leads only into the dark, can be left out where nothing is legal
there but appends and what is blind. Proof: take an order, and the first such operation in it. What
comes next are appends, which are legal anywhere, up to one that is blind, after which the text is
the same, or to the end. So it is still an order without the operation.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Any

from msgspec.structs import replace

from weaklink.checker.encode.tasks import Task
from weaklink.checker.explain.core import Core
from weaklink.checker.model import BLIND, Model, tag
from weaklink.checker.models.kv import KvAppend


class Dark:
    """Any text that nobody looks for."""

    def __repr__(self) -> str:
        return "another value"


DARK = Dark()


class LiveTexts(KvAppend):
    """The model of a store of strings, for these tasks only."""

    def __init__(self, tasks: Iterable[Task]) -> None:
        self._sought = sorted({text for task in tasks for text in _sought(task)})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The string after an operation; DARK for any that nobody looks for."""
        if f == "append" and state is DARK:
            return DARK
        after = super().step(state, f, value, result)
        return DARK if isinstance(after, str) and not self._is_live(after) else after

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """The string that an operation always leads to; DARK for any that nobody looks for."""
        after = super().lands(f, value, result)
        return DARK if isinstance(after, str) and not self._is_live(after) else after

    def _is_live(self, text: str) -> bool:
        at = bisect_left(self._sought, text)
        return at < len(self._sought) and self._sought[at].startswith(text)


def live(model: Model, tasks: Iterable[Task]) -> Any:
    """The model, for these tasks only: of a store of strings one with few states."""
    return LiveTexts(tasks) if type(model) is KvAppend else model


def without_dark(model: Model, core: Core) -> Core:
    """A core of a store of strings without the optional tasks that lead only into the dark. Any
    other core stays as it is."""
    texts = live(model, core.tasks)
    if texts is model or any(_is_told_by(texts, task) for task in core.tasks):
        return core
    dark = core.optional - _ways(texts, core)
    left = [task for task in core.tasks if task.at not in dark]
    fewer = replace(core, tasks=left, optional=core.optional - dark)
    return without_dark(model, fewer) if dark else core


def _is_told_by(model: LiveTexts, task: Task) -> bool:
    """Whether a task is legal in the dark, and might not be elsewhere."""
    head = task.f, task.value, task.result
    is_free = task.f == "append" or model.kind(*head) == BLIND
    return not is_free and model.step(DARK, *head) is not None


def _ways(model: LiveTexts, core: Core) -> set[int]:
    """The tasks (by `at`) that lead to a live text from one that may be there."""
    ats: set[int] = set()
    reached, todo = set(map(tag, core.starts)), list(core.starts)
    while todo:
        state = todo.pop()
        for task in core.tasks:
            after = model.step(state, task.f, task.value, task.result)
            if after is None or after is DARK:
                continue
            ats.add(task.at)
            if tag(after) not in reached:
                reached.add(tag(after))
                todo.append(after)
    return ats


def _sought(task: Task) -> Iterator[str]:
    """The texts that a task can tell from others."""
    values = [task.result] if task.f in ("get", "refused") else []
    values += [task.value[0]] if task.f in ("cas", "refused") else []
    yield from (value for value in values if isinstance(value, str))
    if task.f == "get" and task.result is None:
        yield ""
