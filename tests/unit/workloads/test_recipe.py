"""Tests of RecipeClient's steps, waits, pauses and crashes against a fake ZooKeeper server."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.support.fakes.zookeeper_server import FakeZkSimulation
from weaklink.harness.base.durations import MS, SECOND, Nanos
from weaklink.harness.clients.composite_ops import (
    AwaitEvent,
    CrashClient,
    PauseClient,
    PipelinedOps,
    RecipeClient,
    RecipeCoroutine,
    RecipeSleep,
    SubOp,
)
from weaklink.harness.history.op import INFO, OK, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.state_machine import ClientStateMachine

RecipeScript = Callable[[RecipeClient, Op], RecipeCoroutine]


class ScriptedRecipe(RecipeClient):
    """A recipe that runs a given script."""

    def __init__(
        self, inner: ClientStateMachine, script: RecipeScript, limit: Nanos = 10 * SECOND
    ) -> None:
        super().__init__(inner, limit)
        self.script = script

    def run(self, op: Op, now: Nanos) -> RecipeCoroutine:
        return (yield from self.script(self, op))


def run_script(
    script: RecipeScript, limit: Nanos = 10 * SECOND, **env_options: Any
) -> tuple[FakeZkSimulation, Op]:
    """Run one operation of the script in a new simulation, and return it and the completion."""
    env = FakeZkSimulation(**env_options)
    env.add_client("c0", wrap=lambda core: ScriptedRecipe(core, script, limit))
    env.invoke("c0", invoke("recipe", process=0))
    env.run(until=60 * SECOND)
    [completion] = [op for op in env.history if op.f == "recipe" and op.type != "invoke"]
    return env, completion


def test_inner_operations_return_ok_and_failed_completions() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        created = yield SubOp("create", ["/a", 1])
        duplicate = yield SubOp("create", ["/a", 2])
        assert created.type == OK and created.value[0] == "/a"
        return ok(op, duplicate.error)

    env, completion = run_script(script)
    assert (completion.type, completion.value, completion.process) == (OK, "node-exists", 0)
    assert [op.f for op in env.history if op.is_client] == ["recipe", "recipe"]


def test_pipelined_operations_are_sent_together_and_complete_in_order() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        started = recipe.now
        steps = (SubOp("create", ["/a", 1]), SubOp("setData", ["/a", 2, 7]), SubOp("getData", "/a"))
        created, rejected, read = yield PipelinedOps(steps)
        assert (created.type, rejected.error, read.value[0]) == (OK, "bad-version", 1)
        assert created.position <= rejected.position <= read.position
        return ok(op, [recipe.request_count, recipe.now - started])

    assert run_script(script, latency=MS)[1].value == [3, 2 * MS]


def test_pipeline_with_lost_response_returns_all_completions() -> None:
    def lose(to: str, message: Any) -> bool:
        return to == "c0" and getattr(message, "seq", 0) == 2

    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        completions = yield PipelinedOps(
            tuple(SubOp("create", [path, 1]) for path in ("/a", "/b", "/c"))
        )
        return ok(op, [completion.type for completion in completions])

    assert run_script(script, timeout=SECOND, should_drop=lose)[1].value == [OK, INFO, OK]


def test_requests_and_events_of_an_operation_are_counted() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("create", ["/a", 1])
        yield SubOp("getData", ["/a", True])
        yield SubOp("setData", ["/a", 2, -1])
        yield RecipeSleep(SECOND)
        return ok(op, [recipe.request_count, recipe.event_count])

    assert run_script(script)[1].value == [3, 1]


def test_an_event_that_came_before_its_await_is_not_lost() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("exists", ["/a", True])
        yield SubOp("create", ["/a", 1])
        yield RecipeSleep(SECOND)
        seen = yield AwaitEvent(lambda event: event.f == "watch", SECOND)
        no_event = yield AwaitEvent(lambda event: event.f == "watch", SECOND)
        return ok(op, [seen.value, no_event])

    env, completion = run_script(script)
    assert completion.value == [["created", "/a"], None]
    assert [op.value for op in env.history if op.f == "watch"] == [["created", "/a"]]


def test_matching_event_ends_await_immediately() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("exists", ["/a", True])
        seen = yield AwaitEvent(lambda event: event.f == "watch", 9 * SECOND)
        return ok(op, seen.value)

    env = FakeZkSimulation()
    env.add_client("c0", wrap=lambda core: ScriptedRecipe(core, script))
    env.add_client("c1")
    env.invoke("c0", invoke("recipe", process=0))
    env.schedule(3 * SECOND, lambda: env.invoke("c1", invoke("create", ["/a", 1], process=1)))
    env.run(until=60 * SECOND)
    [completion] = [op for op in env.history if op.f == "recipe" and op.type == OK]
    assert 3 * SECOND < completion.time < 3 * SECOND + 10 * MS


def test_paused_client_finds_its_session_expired_on_resume() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("create", ["/a", 1, "e"])
        yield PauseClient(3 * SECOND)
        gone = yield SubOp("exists", "/a")
        return ok(op, [gone.type, gone.error if gone.type != OK else gone.value])

    _, completion = run_script(script, session_timeout=SECOND)
    assert completion.value in (["ok", None], ["fail", "session-expired"])
    _, survived = run_script(script, session_timeout=10 * SECOND)
    assert survived.value[0] == OK and survived.value[1]["version"] == 0


def test_crashed_client_never_resumes() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield SubOp("create", ["/a", 1, "e"])
        yield CrashClient()
        raise AssertionError("a crashed client resumed")

    env = FakeZkSimulation(session_timeout=SECOND)
    env.add_client("c0", wrap=lambda core: ScriptedRecipe(core, script))
    env.invoke("c0", invoke("recipe", process=0))
    env.schedule(5 * SECOND, lambda: None)  # Keep the simulation running until the session expires.
    env.run(until=60 * SECOND)
    completion = next(op for op in env.history if op.f == "recipe" and op.type == INFO)
    assert completion.error == "client died"
    assert "/a" not in env.server.znodes


def test_operation_is_indeterminate_after_timeout() -> None:
    def forever(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        yield AwaitEvent(lambda event: False, 100 * SECOND)
        return fail(op, "refused")

    _, completion = run_script(forever, limit=2 * SECOND)
    assert (completion.type, completion.error) == (INFO, "timeout")
    assert 2 * SECOND <= completion.time < 2 * SECOND + 10 * MS


def test_recipe_can_report_indeterminate_outcome() -> None:
    def script(recipe: RecipeClient, op: Op) -> RecipeCoroutine:
        lost = yield SubOp("create", ["/a", 1])
        return info(op, lost.error)

    _, completion = run_script(script, timeout=SECOND, should_drop=lambda to, message: True)
    assert (completion.type, completion.error) == (INFO, "timeout")
