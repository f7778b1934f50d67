"""Models of key-value stores, for a single key and for several keys as one object."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from weaklink.checker.models.base import BLIND, OBSERVER, UNKNOWN, UPDATE, Model, OpClass
from weaklink.checker.models.collections import AppendListModel
from weaklink.checker.models.counter import CounterModel, is_same_number
from weaklink.checker.models.register import CasRegisterModel, interpret_failed_cas, is_pair
from weaklink.harness.history import formatting
from weaklink.harness.history.values import FrozenMap, freeze, value_key, values_equal

STRING_MODEL_NAMES = ("kv-append", "kv-fetch-append")


class KvAppendModel(Model):
    """One key of a string store, initially the empty string.

    - `get` (or `read`) returns the string. Null stands for the empty string.
    - `put` (or `write`) replaces the string, and `append` extends it.
    - `cas` takes [old, new], and replaces old with new.
    - `delete` resets the key to the empty string.

    A failed compare-and-set is interpreted as in CasRegisterModel.
    """

    name = "kv-append"
    operations = frozenset({"get", "put", "append", "cas", "delete"})
    echo_ops = frozenset({"get", "put", "append", "cas"})
    string_ops = frozenset({"put", "append", "cas"})
    interpret_failure = interpret_failed_cas
    aliases = {"read": "get", "write": "put"}

    def initial(self) -> Any:
        """Return the empty string."""
        return ""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the string after an operation, or None if the operation is illegal."""
        if f == "put":
            return value
        if f == "append":
            return state + value
        if f == "delete":
            return ""
        if f == "cas":
            return value[1] if values_equal(state, value[0]) else None
        if f == "refused" and values_equal(state, value[0]):
            return None
        observed = "" if result is None else result
        return state if result is UNKNOWN or values_equal(state, observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an operation as an overwrite (BLIND), read-only (OBSERVER) or other UPDATE."""
        if f in ("put", "delete"):
            return BLIND
        if f == "cas":
            return OBSERVER if values_equal(value[0], value[1]) else UPDATE
        return UPDATE if f == "append" and value != "" else OBSERVER

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the new string of a compare-and-set, or None for other operations."""
        return value[1] if f == "cas" else None

    def required_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the string that the key must hold for an operation to be legal.

        A get requires the string that it returned, and a compare-and-set requires its expected
        string. The result is None if the operation does not require one particular string.
        """
        if f == "cas":
            return value[0]
        if f != "get" or result is UNKNOWN:
            return None
        return "" if result is None else result


class KvFetchAppendModel(KvAppendModel):
    """One key of a string store whose `append` returns the string as it was before.

    Null stands for the empty string. The other operations are as in KvAppendModel.
    """

    name = "kv-fetch-append"
    echo_ops = KvAppendModel.echo_ops - {"append"}

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the string after an operation, or None if the operation is illegal."""
        if f == "append" and super().step(state, "get", None, result) is None:
            return None
        return super().step(state, f, value, result)

    def required_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the string that an operation requires. An append reads it as a get does."""
        return super().required_state("get" if f == "append" else f, value, result)


class _IncrementedState(tuple[Any, ...]):
    """The state of a key after an increment, when the store may hold either 1 or 1.0."""


class KvModel(CasRegisterModel):
    """One key of a general key-value store.

    - `read` (or `get`) returns the value, or null if there is none.
    - `write` (or `put`) sets the value.
    - `cas` takes [old, new], and replaces old with new.
    - `delete` removes the value.
    - `append` adds an element to a list. A missing value counts as an empty list.
    - `increment` adds an amount, and returns the new total or null. A missing value counts as 0. As
      in CounterModel, the totals 1 and 1.0 are equal.

    For speed, a key is checked as a register, list or counter if its operations allow it (see
    `specialize`). A failed compare-and-set is interpreted as in CasRegisterModel.

    Args:
        initial: The value before any write.
    """

    name = "kv"
    operations = frozenset({"read", "write", "cas", "append", "increment", "delete"})
    echo_ops = frozenset({"read", "write", "cas", "append"})
    increment_ops = frozenset({"increment"})
    _counter = CounterModel()

    def specialize(self, op_names: Iterable[str]) -> Model:
        """Return a register, list or counter model if one fits `op_names`, else `self`."""
        requested = set(op_names)
        if self._initial is None:
            if requested <= CasRegisterModel.operations | {"refused"}:
                return CasRegisterModel()
            for model in (AppendListModel, CounterModel):
                if requested <= model.operations:
                    return model()
        return self

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Validate increments as CounterModel does."""
        return self._counter.validate_op(f, value, result) if f == "increment" else None

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the key's state after an operation, or None if the operation is illegal."""
        current = state[0]
        if f == "append":
            is_list = current is None or type(current) is tuple
            return ((*(current or ()), value),) if is_list else None
        if f == "increment":
            next_state = self._counter.step(0 if current is None else current, f, value, result)
            return None if next_state is None else _IncrementedState((next_state,))
        if f == "delete":
            return (None,)
        observed = value[0] if f == "cas" else result
        if type(state) is _IncrementedState and is_same_number(observed, current):
            next_state = super().step((observed,), f, value, result)
            return state if next_state and self.kind(f, value, result) == OBSERVER else next_state
        return super().step(state, f, value, result)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an operation as an overwrite (BLIND), read-only (OBSERVER) or other UPDATE."""
        if f == "delete":
            return BLIND
        return UPDATE if f in ("append", "increment") else super().kind(f, value, result)

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the state that an operation always leaves behind, or None if it varies.

        The state is known after a compare-and-set, and after an increment whose result is known.
        """
        if f == "increment":
            return None if result is UNKNOWN or result is None else _IncrementedState((result,))
        return super().resulting_state(f, value, result)


# Several keys as one object, for operations that touch more than one key.

TXN_OP_ALIASES = {"r": "read", "w": "write"}  # As in Jepsen's transactions.


class KeyAccess(NamedTuple):
    """The part of an operation that accesses one key. `key` is its `value_key`."""

    key: Hashable
    f: str
    value: Any
    result: Any


class MultiKeyState:
    """The states of several keys, compared by their `value_key`.

    The hash is precomputed, because a search holds hundreds of thousands of these.

    Only the second map is used for equality and hashing.
    """

    __slots__ = ("_hash", "state_keys", "states")

    def __init__(self, states: dict[Hashable, Any], state_keys: dict[Hashable, Hashable]) -> None:
        self.states = states
        self.state_keys = state_keys
        self._hash = hash(frozenset(state_keys.items()))

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, MultiKeyState)
            and self._hash == other._hash
            and self.state_keys == other.state_keys
        )

    def __hash__(self) -> int:
        return self._hash

    def __reduce__(self) -> tuple[Any, ...]:
        return MultiKeyState, (self.states, self.state_keys)  # String hashes differ by process.

    def __repr__(self) -> str:
        return f"MultiKeyState({self.states})"


class MultiKeyModel(Model):
    """Several keys as one object, with operations that access one or more keys atomically.

    - Any operation of `key_model` applies to the key in the op's `key` field.
    - Without a key, such an operation takes a map {key: value} and returns a map {key: result}.
    - `txn` takes [[f, key, value], ...] and returns the same list with the results filled in. `r`
      stands for read and `w` for write. The micro-operations execute in order and atomically. A
      failed transaction has no effect.

    A read of several keys has found null in each requested key that its answer omits, and null
    stands for an empty answer. A read without an argument has requested the keys in its answer.

    If no operation touches several keys, each key is checked independently.

    Args:
        key_model: The model of each key.
        initial_states: The initial states of specific keys. Others start as in `key_model`.
    """

    state_noun = "keys"
    multi_key = True

    def __init__(self, key_model: Model, initial_states: Mapping[Any, Any] | None = None) -> None:
        self._key_model = key_model
        self.single_key_model = None if initial_states else key_model
        self._key_operations = key_model.operations or frozenset()
        self.operations = self._key_operations | {"txn"}
        self.aliases = key_model.aliases
        self.increment_ops = key_model.increment_ops
        self._txn_aliases = {**key_model.aliases, **TXN_OP_ALIASES}
        self._default_state = key_model.initial()
        self._initial_states = dict(initial_states or {})
        self._access_cache: dict[tuple[str, int, int], tuple[Any, Any, list[KeyAccess]]] = {}

    def initial(self) -> Any:
        """Return the empty state. A state stores only the keys that have changed."""
        return MultiKeyState({}, {})

    def get_initial_state(self, key: Hashable) -> Any:
        """Return the initial state of one key.

        Args:
            key: The `value_key` of the key.
        """
        return self._initial_states.get(key, self._default_state)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Apply an operation to each key that it accesses, or return None if it is illegal."""
        states: dict[Hashable, Any] = state.states
        for key, access_f, argument, response in self.key_accesses(f, value, result):
            initial = self._initial_states.get(key, self._default_state)
            old_state = states.get(key, initial)
            new_state = self._key_model.step(old_state, access_f, argument, response)
            if new_state is None:
                return None
            if new_state is not old_state:
                if states is state.states:
                    states = dict(states)
                    state_keys = dict(state.state_keys)
                states[key] = new_state
                state_keys[key] = value_key(new_state)
                if state_keys[key] == value_key(initial):
                    del states[key], state_keys[key]
        return state if states is state.states else MultiKeyState(states, state_keys)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Return OBSERVER if an operation only reads its keys, and otherwise UPDATE.

        No operation overwrites the whole state (BLIND), because other keys keep their values.
        """
        is_read_only = all(
            self._key_model.kind(*access[1:]) == OBSERVER
            for access in self.key_accesses(f, value, result)
        )
        return OBSERVER if is_read_only else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """Return an operation that expresses what a failed operation observed, or None.

        For example, a failed compare-and-set reveals something about the key's value. The model for
        a single key decides the result. A failed transaction reveals nothing, so its result is
        None.
        """
        return None if f == "txn" else self._key_model.interpret_failure(f, value, observed)

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Validate the shape of an operation and each of its single-key accesses."""
        op_key, argument = value
        if f == "txn" and not _is_txn(argument):
            return "a txn takes [[f, key, value], ...]"
        if f != "txn" and op_key is None and not (_is_txn(argument) or _is_map(f, argument)):
            return f"{'cas' if f == 'refused' else f} without a key takes a map {{key: value}}"

        response = UNKNOWN if result is UNKNOWN else result[1]
        if reason := self._validate_response(f, op_key, argument, response):
            return reason

        for access in self.key_accesses(f, value, result):
            if access.f not in self._key_operations and access.f != "refused":
                known = ", ".join(sorted(self._key_operations))
                return f"a txn cannot contain {access.f!r}; it supports {known}"
            if access.f == "cas" and not is_pair(access.value):
                return "a cas takes [old, new]"
            if reason := self._key_model.validate_op(*access[1:]):
                return reason
        return None

    def _validate_response(self, f: str, op_key: Any, argument: Any, response: Any) -> str | None:
        """Require a response to say what was read. Only updates may be acknowledged with null."""
        if response is UNKNOWN:
            return None
        if f == "txn" or (op_key is None and _is_txn(argument)):
            has_reads = any(self._txn_aliases.get(name, name) == "read" for name, _, _ in argument)
            if _is_txn_result(argument, response) or (response is None and not has_reads):
                return None
            return (
                f"a {f} of [[f, key, value], ...] must return the same list, with the results "
                "filled in"
            )
        if f == "read" and op_key is None and not _is_map(f, response):
            return "a read without a key must return a map {key: value}"
        return None

    def format_state(self, state: Any) -> str:
        """Format the keys that differ from their initial state."""
        format_one = super().format_state
        entries = [
            f"{formatting.format_value(key)} = {format_one(key_state)}"
            for key, key_state in state.states.items()
        ]
        return "{" + ", ".join(sorted(entries)) + "}" if entries else "unchanged"

    def key_accesses(self, f: str, value: Any, result: Any) -> list[KeyAccess]:
        """Split an operation into its accesses to single keys, in order.

        The result is cached, because a search applies the same operation in many states.
        """
        cached = self._access_cache.get((f, id(value), id(result)))
        if cached is None or cached[0] is not value or cached[1] is not result:
            cached = value, result, self._split_by_key(f, value, result)
            self._access_cache[f, id(value), id(result)] = cached
        return cached[2]

    def _split_by_key(self, f: str, value: Any, result: Any) -> list[KeyAccess]:
        """Split an operation into a list of accesses that each touch one key.

        The operation `f` may be a transaction, a multi-key read or write, or a single-key
        operation. `value` is `(key, argument)`, where the key is None if the operation has no
        single key. `result` is `(key, response)` or UNKNOWN.
        """
        op_key, argument = value
        response = UNKNOWN if result is UNKNOWN else result[1]
        if f == "txn" or (op_key is None and _is_txn(argument)):
            return self._split_txn(op_key, argument, response)
        if op_key is not None:
            return [KeyAccess(value_key(op_key), f, argument, response)]
        responses = (
            {value_key(key): item for key, item in response} if type(response) is FrozenMap else {}
        )
        if f == "read" and response is not UNKNOWN:
            found = {value_key(key): None for key, _ in argument or ()} | responses
            return [KeyAccess(key, f, None, observed) for key, observed in found.items()]
        return [
            KeyAccess(value_key(key), f, requested, responses.get(value_key(key), UNKNOWN))
            for key, requested in argument or ()
        ]

    def _split_txn(self, op_key: Any, requested: Any, response: Any) -> list[KeyAccess]:
        """Split a transaction into a list of accesses that each touch one key.

        Args:
            op_key: The key of the whole operation, or None. If there is one, each step's key
                becomes `(op_key, key)`.
            requested: The transaction's `(f, key, value)` steps, as invoked.
            response: The same steps with their results filled in. If this is None or UNKNOWN, every
                result is UNKNOWN.
        """
        has_response = response is not UNKNOWN and response is not None
        responses = response if has_response else requested
        return [
            KeyAccess(
                value_key(key if op_key is None else (op_key, key)),
                self._txn_aliases.get(f, f),
                argument,
                observed if has_response and f not in self.ignored_result_ops else UNKNOWN,
            )
            for (f, key, argument), (_, _, observed) in zip(requested, responses, strict=True)
        ]


def is_unrestricted_read(f: str, value: Any, result: Any) -> bool:
    """Return whether an operation of a MultiKeyModel is an answered read that names no key."""
    return f == "read" and value == (None, None) and result is not UNKNOWN


class CompleteReadsModel(MultiKeyModel):
    """A variant of `model` in which a read that names no key must return all that have a value."""

    def __init__(self, model: MultiKeyModel) -> None:
        super().__init__(model._key_model, model._initial_states)
        # A check may have adapted these to its history.
        self.informative_errors = model.informative_errors
        self.ignored_result_ops = model.ignored_result_ops

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Apply an operation, or return None if it is illegal or omits a key that has a value."""
        if is_unrestricted_read(f, value, result):
            answered = {access.key for access in self.key_accesses(f, value, result)}
            for key, key_state in (self._initial_states | state.states).items():
                if key not in answered and self._key_model.step(key_state, f, None, None) is None:
                    return None
        return super().step(state, f, value, result)


class MultiRegisterModel(MultiKeyModel):
    """Several compare-and-set registers as one object, with atomic multi-key operations.

    An operation accesses the key in its `key` field, or the keys in a map {key: value}. `txn` takes
    [[f, key, value], ...] and returns the same list with the results filled in.

    Args:
        initial: One initial value for all keys, or a map from keys to values. Keys that are not in
            the map start as null.
    """

    name = "multi-register"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_split_initial_value(CasRegisterModel, initial))


class MultiKvModel(MultiKeyModel):
    """A key-value store as one object, with atomic multi-key operations as in MultiRegisterModel.

    Each key behaves as in KvModel, except that reading an unwritten or deleted key always returns
    null, even if the key is used as a list or counter.

    Args:
        initial: One initial value for all keys, or a map from keys to values. Keys that are not in
            the map start as null.
    """

    name = "multi-kv"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_split_initial_value(_UntypedKvModel, initial))


class _UntypedKvModel(KvModel):
    """A KvModel that never specializes to a list or counter, so a missing value reads as null."""

    def specialize(self, op_names: Iterable[str]) -> Model:
        """Return a simpler, equivalent model for a history with only these operations.

        The result is a register model if registers support all of `op_names`. Otherwise the result
        is this model.
        """
        return (
            super().specialize(op_names)
            if set(op_names) <= CasRegisterModel.operations | {"refused"}
            else self
        )


def _split_initial_value(model_class: Any, initial: Any) -> tuple[Any, dict[Any, Any]]:
    """Create the per-key model and the per-key initial states from the user's `initial` value.

    A map gives each listed key its own initial state. Any other value is the initial value of every
    key.
    """
    if not isinstance(initial, Mapping):
        return model_class(initial), {}
    # JSON map keys are always strings, but the history may use integers.
    int_keyed = {
        int(key): value for key, value in initial.items() if re.fullmatch(r"-?\d+", str(key))
    }
    return model_class(), {
        value_key(key): (freeze(value),) for key, value in {**int_keyed, **initial}.items()
    }


def _is_txn(value: Any) -> bool:
    """Return whether `value` has the shape of a transaction: a tuple of `(f, key, value)`."""
    return type(value) is tuple and all(
        type(micro_op) is tuple and len(micro_op) == 3 for micro_op in value
    )


def _is_map(f: str, value: Any) -> bool:
    return type(value) is FrozenMap or (f == "read" and value is None)


def _is_txn_result(requested: Any, response: Any) -> bool:
    """Return whether `response` lists the same operations and keys as the `requested` txn."""
    return _is_txn(response) and values_equal(
        [micro_op[:2] for micro_op in response], [micro_op[:2] for micro_op in requested]
    )
