"""Small random histories of sets, queues, stacks and priority queues, with many time ties."""

from __future__ import annotations

from typing import Any

from tests.support.oracles import linearizability
from weaklink.harness.history.op import FAIL, OK, Op
from weaklink.harness.history.values import freeze


class CollectionHistoryGenerator(linearizability.SmallHistoryGenerator):
    """A SmallHistoryGenerator for collections, with either unique or repeated values."""

    def _random_op(self) -> tuple[str, Any]:
        rng = self.rng
        if self.model_name == "set":
            f = rng.choice(("add", "add", "remove", "read", "contains"))
            if f == "read":
                return f, None
            return f, self._next_value() if f == "add" else rng.randint(0, max(3, self.last_value))
        if rng.random() < 0.4:
            return self.model.take_op, None
        value = self._next_value()
        return self.model.put_op, [
            rng.randint(0, 2),
            value,
        ] if self.model_name == "priority-queue" else value

    def _complete_op(
        self, state: Any, invocation: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        f = invocation.f
        value = invocation.value
        process = invocation.process
        if self.model_name == "set":
            return self._complete_set_op(state, invocation, ret, is_wrong)
        if f == self.model.put_op:
            next_state = self.model.step(state, f, freeze(value), value)
            return next_state, (invocation, Op(-1, ret, process, OK, f, value))
        return self._complete_take(state, invocation, ret, is_wrong)

    def _complete_take(
        self, state: Any, invoke: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        """Complete a take. A wrong one returns another value or empty, and may have no effect."""
        rng = self.rng
        f = invoke.f
        states = sorted(state, key=repr) if isinstance(state, frozenset) else [state]
        elements = [value for candidate in states for value in candidate]
        legal_results = [
            v for v in (None, *elements) if self.model.step(state, f, None, v) is not None
        ]
        observed = rng.choice(legal_results)
        next_state = self.model.step(state, f, None, observed)
        if is_wrong:
            wrong = [v for v in (None, *elements) if v not in legal_results]
            observed = rng.choice(wrong) if wrong else observed
            next_state = rng.choice((next_state, state))
        if observed is None and rng.random() < 0.5:
            error = rng.choice(("empty", "empty", "busy"))
            return next_state, (invoke, Op(-1, ret, invoke.process, FAIL, f, None, error))
        result = list(observed) if isinstance(observed, tuple) else observed
        return next_state, (invoke, Op(-1, ret, invoke.process, OK, f, result))

    def _complete_set_op(
        self, state: Any, invoke: Op, ret: int, is_wrong: bool
    ) -> tuple[Any, tuple[Op, Op | None]]:
        """Complete a set operation. A wrong read has one element too many or too few."""
        rng = self.rng
        f = invoke.f
        value = invoke.value
        if f in ("add", "remove"):
            error = "present" if f == "add" else "absent"
            if (value in state) == (f == "add") and rng.random() < 0.5:
                return state, (invoke, Op(-1, ret, invoke.process, FAIL, f, value, error))
            next_state = self.model.step(state, f, value, value)
            return next_state, (invoke, Op(-1, ret, invoke.process, OK, f, value))
        if f == "contains":
            result: Any = (value in state) != is_wrong
        else:
            observed = sorted(state)
            if is_wrong:
                observed = rng.choice(
                    [observed[:-1], observed[1:], [*observed, self.last_value], [*observed, 1]]
                )
            result = rng.sample(observed, len(observed)) or rng.choice((None, []))
        return state, (invoke, Op(-1, ret, invoke.process, OK, f, result))
