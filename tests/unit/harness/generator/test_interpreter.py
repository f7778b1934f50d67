"""Tests for the commands that the interpreter issues and the history that it records."""

from __future__ import annotations

import pytest

from weaklink.harness import generator as gen
from weaklink.harness.base.durations import SECOND
from weaklink.harness.generator.interpreter import Interpreter
from weaklink.harness.history.op import INFO, INVOKE, NEMESIS, Op, fail, info, invoke, ok
from weaklink.harness.interfaces.driver import (
    InjectCommand,
    InvokeCommand,
    StopCommand,
    WakeCommand,
)

READ = invoke("read")
WRITE = invoke("write", 5)


def start_interpreter(source, concurrency=2):
    history: list[Op] = []
    interpreter = Interpreter(source, concurrency, history.append)
    return interpreter, history, interpreter.start(0)


def test_invocation_is_recorded_with_index_time_and_process():
    _, history, commands = start_interpreter(gen.clients([WRITE]), 1)
    assert history == [Op(0, 0, 0, INVOKE, "write", 5)]
    assert commands == [InvokeCommand(0, history[0])]


def test_completion_is_recorded_and_the_run_stops_when_idle():
    interpreter, history, commands = start_interpreter(gen.clients(WRITE), 1)
    assert interpreter.on_completion(ok(commands[0].op, 5, node="n1"), 7) == [StopCommand()]
    assert history[1] == Op(1, 7, 0, "ok", "write", 5, node="n1")


def test_run_does_not_stop_while_an_op_is_pending():
    interpreter, _, commands = start_interpreter(gen.clients([WRITE, READ]))
    assert len(commands) == 2
    assert interpreter.on_completion(ok(commands[0].op, 5), 1) == []
    assert interpreter.on_completion(fail(commands[1].op, "busy"), 2) == [StopCommand()]


def test_info_retires_the_process_and_its_thread_gets_a_new_one():
    interpreter, history, commands = start_interpreter(gen.clients([WRITE, WRITE, WRITE]), 1)
    (next_,) = interpreter.on_completion(info(commands[0].op, "timeout"), 5)
    assert next_ == InvokeCommand(0, history[2]) and history[2].process == 1
    (last,) = interpreter.on_completion(info(next_.op, "timeout"), 6)
    assert last.thread == 0 and last.op.process == 2


def test_nemesis_has_a_thread_of_its_own_and_is_never_retired():
    interpreter, history, commands = start_interpreter(
        gen.nemesis([invoke("kill"), invoke("start")])
    )
    assert commands == [InjectCommand(history[0])] and history[0].type == INFO
    (second,) = interpreter.on_completion(info(history[0], "done"), 5)
    assert second.op.process == NEMESIS and second.op.f == "start"


def test_nemesis_ops_without_a_package_never_overlap():
    kills = gen.any(gen.nemesis([invoke("kill")]), gen.nemesis([invoke("pause")]))
    _, _, commands = start_interpreter(kills)
    assert len(commands) == 1


def test_sleep_schedules_exactly_one_wakeup():
    source = gen.any(gen.clients([READ, READ]), gen.nemesis([gen.sleep(SECOND), invoke("kill")]))
    interpreter, _, commands = start_interpreter(source)
    assert [type(command) for command in commands] == [InvokeCommand, InvokeCommand, WakeCommand]
    assert commands[-1] == WakeCommand(SECOND)
    assert not interpreter.on_completion(ok(commands[0].op), 1)
    assert not interpreter.on_completion(ok(commands[1].op), 2)
    (kill,) = interpreter.on_wake(SECOND)
    assert kill.op.f == "kill" and kill.op.time == SECOND


def test_pending_nemesis_op_does_not_keep_a_free_client_idle():
    source = gen.any(gen.nemesis([gen.sleep(SECOND), invoke("kill")]), gen.clients([READ] * 3))
    interpreter, _, commands = start_interpreter(source, 1)
    for time in (1, 2):
        read = next(c for c in commands if isinstance(c, InvokeCommand))
        commands = interpreter.on_completion(ok(read.op), time)
    assert isinstance(commands[0], InvokeCommand)


@pytest.mark.parametrize("reaction_time", [0, 1])
def test_reaction_time_separates_an_invocation_from_the_completion_before_it(reaction_time):
    events = []
    ops = [invoke("write", 1), invoke("read", None)]
    interpreter = Interpreter(gen.clients(ops), 1, events.append, reaction_time=reaction_time)
    interpreter.start(0)
    interpreter.on_completion(ok(events[0], 1), 5)
    assert [event.time for event in events] == [0, 5, 5 + reaction_time]


def test_time_is_monotonic():
    interpreter, history, commands = start_interpreter(gen.clients([WRITE, READ]), 1)
    commands = interpreter.on_completion(ok(commands[0].op, 5), 10)
    interpreter.on_completion(ok(commands[0].op, 5), 9)
    assert [op.time for op in history] == [0, 10, 10, 10]


@pytest.mark.parametrize(
    ("corrupt", "message"),
    [
        (lambda op: ok(Op(-1, 0, 9, INVOKE, "write", 5)), "no pending invocation"),
        (lambda op: ok(Op(-1, 0, 0, INVOKE, "read")), "does not match"),
        (lambda op: ok(Op(-1, 0, 0, INVOKE, "write", 5, key=3)), "does not match"),
        (lambda op: op, "is not a completion"),
    ],
)
def test_completion_without_a_matching_invocation_raises(corrupt, message):
    interpreter, _, commands = start_interpreter(gen.clients(WRITE), 1)
    with pytest.raises(AssertionError, match=message):
        interpreter.on_completion(corrupt(commands[0].op), 5)


def test_duplicate_completion_raises():
    interpreter, _, commands = start_interpreter(gen.clients([WRITE, gen.sleep(SECOND)]), 1)
    interpreter.on_completion(ok(commands[0].op, 5), 5)
    with pytest.raises(AssertionError, match="no pending invocation"):
        interpreter.on_completion(ok(commands[0].op, 5), 6)


def test_deadlocked_generator_raises():
    with pytest.raises(AssertionError, match="waits forever"):
        start_interpreter(gen.clients(invoke("read", process=17)))
