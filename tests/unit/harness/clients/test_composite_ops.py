"""Tests for the effects that a recipe client forwards, consumes or buffers."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import pytest

from weaklink.harness.clients.composite_ops import (
    RECIPE_TIMER,
    AwaitEvent,
    CrashClient,
    PauseClient,
    PipelinedOps,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, observation, ok
from weaklink.harness.interfaces.state_machine import (
    CancelTimer,
    CompleteOp,
    Effect,
    RecordObservation,
    Send,
    SetTimer,
)

OP_TIMEOUT = 1000


class FakeInnerClient:
    """A fake of the system's client that sends each operation to its node.

    A message that names an operation's `f` completes it as ok, and the message "event" is recorded
    as an observation. The timer completes all pending operations as info.
    """

    def __init__(self) -> None:
        self.open: list[Op] = []

    def invoke(self, op: Op, now: int) -> Iterable[Effect]:
        self.open.append(op)
        return [SetTimer("post", 50), Send(op.node if isinstance(op.node, str) else "n1", op.f)]

    def receive(self, source: str, message: Any, now: int) -> Iterable[Effect]:
        if message == "event":
            return [RecordObservation(observation("watch", ["changed", "/a"]))]
        op = next(op for op in self.open if op.f == message)
        self.open.remove(op)
        return [CompleteOp(ok(op, now, node=source))]

    def on_timer(self, name: str, now: int) -> Iterable[Effect]:
        assert name == "post"
        timed_out = self.open
        self.open = []
        return [CompleteOp(info(op, "timeout")) for op in timed_out]


class ScriptedRecipe(RecipeClient):
    def __init__(self, script: Callable[[RecipeClient, Op], RecipeCoroutine]) -> None:
        super().__init__(FakeInnerClient(), OP_TIMEOUT)
        self.script = script

    def run(self, op: Op, now: int) -> RecipeCoroutine:
        return (yield from self.script(self, op))


def start_recipe(
    script: Callable[[RecipeClient, Op], RecipeCoroutine],
) -> tuple[ScriptedRecipe, list[Effect]]:
    """Invoke a recipe as process 7 at time 100, and return it with its first effects."""
    recipe = ScriptedRecipe(script)
    return recipe, list(recipe.invoke(invoke("recipe", process=7), 100))


def find_completion(effects: Iterable[Effect]) -> Op:
    [op] = [effect.op for effect in effects if isinstance(effect, CompleteOp)]
    return op


def get_then_sleep(composite: RecipeClient, op: Op) -> RecipeCoroutine:
    first = yield SubOp("get", node="n3")
    yield RecipeSleep(10)
    return ok(op, first.value)


def test_inner_completions_are_consumed_and_other_effects_forwarded() -> None:
    recipe, effects = start_recipe(get_then_sleep)
    assert effects == [SetTimer("post", 50), Send("n3", "get")]
    assert list(recipe.receive("n3", "get", 140)) == [SetTimer(RECIPE_TIMER, 10)]
    final_effects = list(recipe.on_timer(RECIPE_TIMER, 150))
    assert final_effects[0] == CancelTimer(RECIPE_TIMER)
    assert (
        find_completion(final_effects).f,
        find_completion(final_effects).type,
        find_completion(final_effects).value,
    ) == ("recipe", OK, 140)
    assert find_completion(final_effects).process == 7


def test_pipeline_returns_completions_in_request_order() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        completions = yield PipelinedOps((SubOp("a"), SubOp("b")))
        return ok(op, [completion.f for completion in completions])

    recipe, effects = start_recipe(script)
    assert [e.message for e in effects if isinstance(e, Send)] == ["a", "b"]
    assert list(recipe.receive("n1", "b", 120)) == []
    assert find_completion(recipe.receive("n1", "a", 130)).value == ["a", "b"]


def test_await_returns_none_on_timeout() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        return ok(op, (yield AwaitEvent(lambda event: True, 30)))

    recipe, effects = start_recipe(script)
    assert effects == [SetTimer(RECIPE_TIMER, 30)]
    assert find_completion(recipe.on_timer(RECIPE_TIMER, 130)).value is None


def test_event_is_recorded_and_stays_in_the_mailbox_until_cleared() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        yield RecipeSleep(10)
        queued = len(composite.mailbox)
        composite.clear_mailbox()
        return ok(op, [queued, (yield AwaitEvent(lambda event: True, 30))])

    recipe, _ = start_recipe(script)
    [observed] = recipe.receive("n1", "event", 105)
    assert isinstance(observed, RecordObservation) and recipe.event_count == 1
    assert list(recipe.on_timer(RECIPE_TIMER, 110)) == [SetTimer(RECIPE_TIMER, 30)]
    assert find_completion(recipe.on_timer(RECIPE_TIMER, 140)).value == [1, None]


def test_paused_client_receives_buffered_input_on_resume() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        yield PauseClient(200)
        return ok(op, composite.event_count)

    recipe, effects = start_recipe(script)
    assert effects == [SetTimer(RECIPE_TIMER, 200)]
    assert list(recipe.receive("n1", "event", 150)) == list(recipe.on_timer("post", 160)) == []
    final_effects = list(recipe.on_timer(RECIPE_TIMER, 300))
    assert (
        isinstance(final_effects[0], RecordObservation)
        and find_completion(final_effects).value == 1
    )
    assert find_completion(final_effects).report == {"pauses": [[0, 200]]}


def test_pause_outlasts_the_timeout_and_completes_as_info() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        yield PauseClient(5 * OP_TIMEOUT)
        yield RecipeSleep(1)
        raise AssertionError("the recipe continued after its timeout")

    recipe, effects = start_recipe(script)
    assert effects == [SetTimer(RECIPE_TIMER, 5 * OP_TIMEOUT)]
    completion = find_completion(recipe.on_timer(RECIPE_TIMER, 100 + 5 * OP_TIMEOUT))
    assert (completion.type, completion.error) == (INFO, "timeout")


def test_no_step_starts_after_the_timeout() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        while True:
            yield SubOp("get")

    recipe, _ = start_recipe(script)
    final_effects = list(recipe.receive("n1", "get", 100 + OP_TIMEOUT))
    assert (find_completion(final_effects).type, find_completion(final_effects).error) == (
        INFO,
        "timeout",
    )
    assert not any(isinstance(effect, Send) for effect in final_effects)


def test_sleep_is_truncated_at_the_operation_timeout() -> None:
    recipe, effects = start_recipe(lambda composite, op: (yield RecipeSleep(10 * OP_TIMEOUT)))
    assert effects == [SetTimer(RECIPE_TIMER, OP_TIMEOUT)]
    assert find_completion(recipe.on_timer(RECIPE_TIMER, 100 + OP_TIMEOUT)).error == "timeout"


def test_crashed_client_ignores_messages_and_timers() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("get")
        yield CrashClient()
        raise AssertionError("the recipe continued after its client crashed")

    recipe, _ = start_recipe(script)
    assert find_completion(recipe.receive("n1", "get", 120)).error == "client died"
    assert list(recipe.receive("n1", "event", 130)) == list(recipe.on_timer("post", 140)) == []


def test_counters_reset_per_operation_but_the_mailbox_persists() -> None:
    recipe, _ = start_recipe(get_then_sleep)
    recipe.receive("n1", "event", 110)
    recipe.receive("n3", "get", 120)
    recipe.on_timer(RECIPE_TIMER, 130)
    recipe.invoke(invoke("recipe", process=8), 200)
    assert (recipe.request_count, recipe.event_count, len(recipe.mailbox)) == (1, 0, 1)


def test_invoke_with_a_pending_operation_raises() -> None:
    recipe, _ = start_recipe(get_then_sleep)
    with pytest.raises(AssertionError, match="invoked while"):
        recipe.invoke(invoke("recipe", process=7), 110)


def test_recipe_may_complete_without_a_step() -> None:
    def script(composite: RecipeClient, op: Op) -> RecipeCoroutine:
        return fail(op, "refused")
        yield

    _, effects = start_recipe(script)
    assert find_completion(effects).error == "refused"
