"""What a key-value store does with one key."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Mapping
from typing import Any, NamedTuple

from weaklink.checker.models.base import (
    BLIND,
    OBSERVER,
    UNKNOWN,
    UPDATE,
    FrozenMap,
    Model,
    OpClass,
    freeze,
    strict_equal,
    strict_key,
)
from weaklink.checker.models.collections import AppendListModel
from weaklink.checker.models.counter import CounterModel, is_same_number
from weaklink.checker.models.register import CasRegisterModel, interpret_failed_cas, is_pair
from weaklink.harness.history import formatting


class KvAppendModel(Model):
    """One key of a store of strings.

    - `get` (or `read`), answered the string;
    - `put` (or `write`) of a string; `append` of a string to what is there;
    - `cas` of [old, new]: the string was old, and is new;
    - `delete`: nothing is there.

    The empty string is there at first, and after a delete; a get is answered null as well as the
    empty string then. A refused compare-and-set is as a register's.
    """

    name = "kv-append"
    operations = frozenset({"get", "put", "append", "cas", "delete"})
    echo_ops = frozenset({"get", "put", "append", "cas"})
    string_ops = frozenset({"put", "append", "cas"})
    interpret_failure = interpret_failed_cas
    aliases = {"read": "get", "write": "put"}

    def initial(self) -> Any:
        """The empty string."""
        return ""

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The string after an operation."""
        if f == "put":
            return value
        if f == "append":
            return state + value
        if f == "delete":
            return ""
        if f == "cas":
            return value[1] if strict_equal(state, value[0]) else None
        if f == "refused" and strict_equal(state, value[0]):
            return None
        observed = "" if result is None else result
        return state if result is UNKNOWN or strict_equal(state, observed) else None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Gets observe; puts and deletes are blind; appends need the state."""
        if f in ("put", "delete"):
            return BLIND
        if f == "cas":
            return OBSERVER if strict_equal(value[0], value[1]) else UPDATE
        return UPDATE if f == "append" and value != "" else OBSERVER

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to its new string."""
        return value[1] if f == "cas" else None

    def required_state(self, f: str, value: Any, result: Any) -> Any:
        """A get needs the string that it was answered, a compare-and-set its old one."""
        if f == "cas":
            return value[0]
        if f != "get" or result is UNKNOWN:
            return None
        return "" if result is None else result


class _IncrementedState(tuple[Any, ...]):
    """The state of a key after an increment. Nobody knows whether the store has 1 or 1.0 then."""


class KvModel(CasRegisterModel):
    """One key of a store.

    - `read` (or `get`), answered the value, null where there is none;
    - `write` (or `put`) of a value;
    - `cas` of [old, new]: the value was old, and is new;
    - `delete`: there is none;
    - `append` of an element to a list: none counts as an empty one;
    - `increment` by an amount, answered the new number, or null: none counts as 0. As in a
      counter, the sum 1 is the same as 1.0.

    A key is judged as the plainest thing that has its operations: a register, a list or a counter,
    which is fast (see `specialize`). A refused compare-and-set is as a register's.
    """

    name = "kv"
    operations = frozenset({"read", "write", "cas", "append", "increment", "delete"})
    echo_ops = frozenset({"read", "write", "cas", "append"})
    increment_ops = frozenset({"increment"})
    _counter = CounterModel()

    def specialize(self, op_names: Iterable[str]) -> Model:
        """The plainest model for a key on which only these operations were done."""
        requested = set(op_names)
        if self._initial is None:
            if requested <= CasRegisterModel.operations | {"refused"}:
                return CasRegisterModel()
            for model in (AppendListModel, CounterModel):
                if requested <= model.operations:
                    return model()
        return self

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Increments are judged as a counter's are."""
        return self._counter.validate_op(f, value, result) if f == "increment" else None

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The key's value after an operation: None counts as an empty list, and as 0."""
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
        """Writes and deletes are blind; reads observe; all else needs the state."""
        if f == "delete":
            return BLIND
        return UPDATE if f in ("append", "increment") else super().kind(f, value, result)

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """A compare-and-set leads to its new value, an increment to its answer."""
        if f == "increment":
            return None if result is UNKNOWN or result is None else _IncrementedState((result,))
        return super().resulting_state(f, value, result)


# Many keys as one object, for operations that touch several at once.

TXN_OP_ALIASES = {"r": "read", "w": "write"}  # as Jepsen's transactions write them


class KeyAccess(NamedTuple):
    """What an operation does with one key, of this `key`."""

    key: Hashable
    f: str
    value: Any
    result: Any


class MultiKeyState:
    """The states of many keys, by name; hashed and compared by their tags, since a search holds
    hundreds of thousands."""

    __slots__ = ("_hash", "states", "strict_keys")

    def __init__(self, states: dict[Hashable, Any], strict_keys: dict[Hashable, Hashable]) -> None:
        self.states, self.strict_keys = states, strict_keys
        self._hash = hash(frozenset(strict_keys.items()))

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, MultiKeyState)
            and self._hash == other._hash
            and self.strict_keys == other.strict_keys
        )

    def __hash__(self) -> int:
        return self._hash

    def __reduce__(self) -> tuple[Any, ...]:
        return MultiKeyState, (self.states, self.strict_keys)  # hashes of texts are a process's own

    def __repr__(self) -> str:
        return f"MultiKeyState({self.states})"


class MultiKeyModel(Model):
    """Every key is one `single_key_model` object; an operation does something with one of them, or with
    several at one moment.

    - any operation of the single model, of the key that the history gives it as `key`;
    - any of them, without a key, of a map {key: value}, answered a map {key: answer};
    - `txn` of [[f, key, value], ...], answered the same list with the answers of reads (and of
      whatever else is answered) filled in; `r` stands for read and `w` for write. The parts happen
      one after the other, with nothing in between. One that was refused did nothing.

    `start` has the states of keys at first; another is as the single model is at first. Where no
    operation touches several keys, each is judged by itself.
    """

    state_noun = "keys"
    multi_key = True

    def __init__(self, key_model: Model, initial_states: Mapping[Any, Any] | None = None) -> None:
        self._key_model = key_model
        self.single_key_model = None if initial_states else key_model  # of a key by itself
        self._key_operations = key_model.operations or frozenset()
        self.operations = self._key_operations | {"txn"}
        self.aliases, self.increment_ops = key_model.aliases, key_model.increment_ops
        self._txn_aliases = {**key_model.aliases, **TXN_OP_ALIASES}
        self._default_state = key_model.initial()
        self._initial_states = dict(initial_states or {})
        self._access_cache: dict[tuple[str, int, int], tuple[Any, Any, list[KeyAccess]]] = {}

    def initial(self) -> Any:
        """No key differs from what it is at first."""
        return MultiKeyState({}, {})

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """All keys after an operation; in a state are those that differ from what they are at
        first."""
        states: dict[Hashable, Any] = state.states
        for key, access_f, argument, response in self.key_accesses(f, value, result):
            initial = self._initial_states.get(key, self._default_state)
            old_state = states.get(key, initial)
            new_state = self._key_model.step(old_state, access_f, argument, response)
            if new_state is None:
                return None
            if new_state is not old_state:
                if states is state.states:
                    states, strict_keys = dict(states), dict(state.strict_keys)
                states[key], strict_keys[key] = new_state, strict_key(new_state)
                if strict_keys[key] == strict_key(initial):
                    del states[key], strict_keys[key]
        return state if states is state.states else MultiKeyState(states, strict_keys)

    def kind(self, f: str, value: Any, result: Any) -> int:
        """What only looks at keys observes; all else needs the state, since the other keys stay."""
        is_read_only = all(
            self._key_model.kind(*access[1:]) == OBSERVER
            for access in self.key_accesses(f, value, result)
        )
        return OBSERVER if is_read_only else UPDATE

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """What a refusal tells of one key."""
        return None if f == "txn" else self._key_model.interpret_failure(f, value, observed)

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Parts are [f, key, value], and each is right for the single model."""
        op_key, argument = value
        if f == "txn" and not _is_txn(argument):
            return "a txn takes [[f, key, value], ...]"
        if f != "txn" and op_key is None and not (_is_txn(argument) or _is_map(f, argument)):
            return f"{'cas' if f == 'refused' else f} without a key takes a map {{key: value}}"
        response = UNKNOWN if result is UNKNOWN else result[1]
        is_txn = f == "txn" or (op_key is None and _is_txn(argument))
        if is_txn and response not in (UNKNOWN, None) and not _is_txn_result(argument, response):
            return f"a {f} of [[f, key, value], ...] is answered the same, with what was read"
        for access in self.key_accesses(f, value, result):
            if access.f not in self._key_operations and access.f != "refused":
                known = ", ".join(sorted(self._key_operations))
                return f"there is no {access.f!r} in a txn; it knows {known}"
            if access.f == "cas" and not is_pair(access.value):
                return "a cas takes [old, new]"
            if reason := self._key_model.validate_op(*access[1:]):
                return reason
        return None

    def format_state(self, state: Any) -> str:
        """The keys that differ from what they were at first."""
        format_one = super().format_state
        entries = [
            f"{formatting.format_value(key)} = {format_one(key_state)}"
            for key, key_state in state.states.items()
        ]
        return "{" + ", ".join(sorted(entries)) + "}" if entries else "as at first"

    def key_accesses(self, f: str, value: Any, result: Any) -> list[KeyAccess]:
        """What an operation does with each key, in order; remembered, as it is asked for again in
        every state."""
        cached = self._access_cache.get((f, id(value), id(result)))
        if cached is None or cached[0] is not value or cached[1] is not result:
            cached = value, result, self._split_by_key(f, value, result)
            self._access_cache[f, id(value), id(result)] = cached
        return cached[2]

    def _split_by_key(self, f: str, value: Any, result: Any) -> list[KeyAccess]:
        op_key, argument = value
        response = UNKNOWN if result is UNKNOWN else result[1]
        if f == "txn" or (op_key is None and _is_txn(argument)):
            return self._split_txn(op_key, argument, response)
        if op_key is not None:
            return [KeyAccess(strict_key(op_key), f, argument, response)]
        if argument is None and type(response) is FrozenMap:
            return [KeyAccess(strict_key(key), f, None, observed) for key, observed in response]
        responses = dict(response) if type(response) is FrozenMap else {}
        return [
            KeyAccess(strict_key(key), f, requested, responses.get(key, UNKNOWN))
            for key, requested in argument or ()
        ]

    def _split_txn(self, op_key: Any, requested: Any, response: Any) -> list[KeyAccess]:
        has_response = response is not UNKNOWN and response is not None
        responses = response if has_response else requested
        return [
            KeyAccess(
                strict_key(key if op_key is None else (op_key, key)),
                self._txn_aliases.get(f, f),
                argument,
                observed if has_response and f not in self.ignored_result_ops else UNKNOWN,
            )
            for (f, key, argument), (_, _, observed) in zip(requested, responses, strict=True)
        ]


class MultiRegisterModel(MultiKeyModel):
    """Registers with compare-and-set, a key each, as one object. `initial` is what reads see at
    first: a map of keys to their values, where the others see null, or one value for all keys."""

    name = "multi-register"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_split_initial_value(CasRegisterModel, initial))


class MultiKvModel(MultiKeyModel):
    """A store with many keys as one object: each is as in the model kv, but that a read of what was
    never written, or was deleted, is answered null, whatever else is done with that key. `initial`
    is as in MultiRegister."""

    name = "multi-kv"

    def __init__(self, initial: Any = None) -> None:
        super().__init__(*_split_initial_value(_UntypedKvModel, initial))


class _UntypedKvModel(KvModel):
    """One key of a store, of which nobody knows beforehand that it is a list or a counter."""

    def specialize(self, op_names: Iterable[str]) -> Model:
        """A register where only its operations are asked for."""
        return (
            super().specialize(op_names)
            if set(op_names) <= CasRegisterModel.operations | {"refused"}
            else self
        )


def _split_initial_value(model_class: Any, initial: Any) -> tuple[Any, dict[Any, Any]]:
    """The model of one key, and the states of keys that have a first value of their own."""
    if not isinstance(initial, Mapping):
        return model_class(initial), {}
    # In JSON the keys of a map are text, also where the history has numbers.
    int_keyed = {
        int(key): value for key, value in initial.items() if re.fullmatch(r"-?\d+", str(key))
    }
    return model_class(), {
        strict_key(freeze(key)): (freeze(value),) for key, value in {**int_keyed, **initial}.items()
    }


def _is_txn(value: Any) -> bool:
    return type(value) is tuple and all(
        type(micro_op) is tuple and len(micro_op) == 3 for micro_op in value
    )


def _is_map(f: str, value: Any) -> bool:
    """Whether it is a map of keys, or a read that does not say which."""
    return type(value) is FrozenMap or (f == "read" and value is None)


def _is_txn_result(requested: Any, response: Any) -> bool:
    return _is_txn(response) and [micro_op[:2] for micro_op in response] == [
        micro_op[:2] for micro_op in requested
    ]
