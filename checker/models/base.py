"""Models: what a correct single copy of the object would do, one operation at a time."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from typing import Any

from weaklink.harness.history import formatting

UPDATE = 0  # may change the state, or is legal only in some states
OBSERVER = 1  # never changes the state where it is legal
BLIND = 2  # legal in every state, and the state after it is always the same

PRECONDITION_FAILED = "precondition-failed"  # the value was compared, and was another
READ_OPS = frozenset({"read", "get"})

OpClass = tuple[str, Any, Any]  # an operation as a model sees it: f, value, result


class _UnknownResult:
    """Stands for a result that nobody saw."""

    def __repr__(self) -> str:
        return "UNKNOWN"

    def __reduce__(self) -> str:
        return "UNKNOWN"  # there is one, in every process


UNKNOWN = _UnknownResult()


class Model:
    """An object as a state machine. Define `initial` and `step`. The rest has defaults.

    States are hashable. Lists in values and results arrive as tuples.
    """

    name = ""
    state_noun = "value"  # what sentences call its state
    operations: Set[str] | None = None  # its operations: any other one makes the verdict unknown
    aliases: Mapping[str, str] = {}  # other words for them
    # the errors that `refused` is asked about
    informative_errors: Set[str | None] = frozenset({PRECONDITION_FAILED})
    takes_process = False  # whether values arrive as (process, value)
    multi_key = False  # whether all keys are one object: (key, value) and (key, result) arrive
    # if keyed: the model of one key, for operations on one key each
    single_key_model: Model | None = None

    # Operations of a known shape. The verdict is unknown where one has another shape.
    string_ops: Set[str] = frozenset()  # called with a string, or two
    echo_ops: Set[str] = frozenset()  # value and answer are the same, unless one of them is None
    increment_ops: Set[str] = frozenset()  # add a number
    # their answers only repeat their value, and are ignored
    ignored_result_ops: Set[str] = frozenset()

    def initial(self) -> Any:
        """The state before anything has happened."""
        raise NotImplementedError

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The state after this operation gave this result, or None if it cannot have. `result` is
        UNKNOWN where nobody saw it: then any result will do."""
        raise NotImplementedError

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """The operation that a refusal amounts to, or None if it tells nothing."""
        return None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Why an operation means nothing here, in words: the verdict is then unknown."""
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """UPDATE, OBSERVER or BLIND. It must hold in every state. Unless a model defines this, a
        search finds the kinds by trying all states, if they are few."""
        return UPDATE

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """The one state that an UPDATE leads to, or None if there are several."""
        return None

    def required_state(self, f: str, value: Any, result: Any) -> Any:
        """The one state in which an operation is legal, or None. Beside `kind`, it lets an
        explanation begin in the middle of a history whose states grow."""
        return None

    def specialize(self, op_names: Iterable[str]) -> Model:
        """The plainest model for a key on which only these operations were done."""
        return self

    def relax(self, op_classes: Sequence[OpClass]) -> tuple[Model, list[OpClass | None]] | None:
        """An easier model, and each head as it has it (None: left out), such that every order here
        is an order there. None if there is no such model."""
        return None

    def format_state(self, state: Any) -> str:
        """A state in words."""
        if isinstance(state, Set):
            return "{" + format_elements(state) + "}"
        return formatting.format_value(
            state[0] if isinstance(state, tuple) and len(state) == 1 else state
        )

    def explain_illegal(self, state: Any, f: str, value: Any, result: Any) -> str | None:
        """Why an operation is not legal in a state; None leaves that to a general sentence."""
        return None

    def overrides(self, method: Callable[..., Any]) -> bool:
        """Whether it has a method of its own in place of a default, such as `Model.kind`."""
        return getattr(getattr(self, method.__name__), "__func__", None) is not method


MODEL_MEMBERS = tuple(
    name for name in vars(Model) if not name.startswith("_") and name != "overrides"
)


def format_elements(state: Iterable[Any]) -> str:
    """The first dozen elements of a state that has no order, in words."""
    return formatting.join_truncated(map(formatting.format_value, sorted(state, key=repr)), 12)


class ModelWrapper(Model):
    """A model that borrows these `members` of another object, unless its own class has them. It has
    the defaults for the rest."""

    def __init__(
        self, model: Any, members: Iterable[str] = ("initial", "step", "kind", "resulting_state")
    ) -> None:
        self.model = model
        for name in members:
            default, member = vars(Model)[name], getattr(model, name, None)
            # Another model's default is left out: its `of` would return that other model.
            is_custom = member is not None and getattr(member, "__func__", member) is not default
            if is_custom and getattr(type(self), name) is default:
                setattr(self, name, member)

    def overrides(self, method: Callable[..., Any]) -> bool:
        """False also where the wrapped model has only the default."""
        is_default = isinstance(self.model, Model) and not self.model.overrides(method)
        return not is_default and super().overrides(method)


def as_model(model: Any) -> Model:
    """A model, or any object with `initial` and `step`, as a Model."""
    if isinstance(model, Model):
        return model
    return ModelWrapper(model, MODEL_MEMBERS)


def is_bundled(model: Model) -> bool:
    """Whether a model is ours, and no user's."""
    return type(model) is not ModelWrapper and type(model).__module__.startswith(
        "weaklink.checker."
    )


def step_ignoring_result(model: Model, state: Any, f: str, value: Any) -> Any:
    """The state after an operation whatever it was answered, or None. A model of one's own may not
    know UNKNOWN, where its histories have no operation without an answer; then it is None, too."""
    try:
        return model.step(state, f, value, UNKNOWN)
    except Exception:
        return None


def find_invalid_op(model: Model, op_classes: Sequence[OpClass]) -> tuple[int, str] | None:
    """The place of the first head that the model says means nothing, and why."""
    for i, (f, value, _) in enumerate(op_classes if model.string_ops else ()):
        if f in model.string_ops and not all(
            type(argument) is str for argument in (value if f == "cas" else [value])
        ):
            return i, f"{f} takes strings"
    for i, op_class in enumerate(op_classes if model.overrides(Model.validate_op) else ()):
        if reason := model.validate_op(*op_class):
            return i, reason
    return None


class FrozenMap(tuple[Any, ...]):
    """A map as its pairs; not the same value as a list of such pairs."""

    __slots__ = ()


def freeze(value: Any) -> Any:
    """A value as something hashable: lists as tuples, maps as tuples of pairs in key order.

    >>> freeze([1, [2, {"b": 1, "a": [2]}]])
    (1, (2, (('a', (2,)), ('b', 1))))
    >>> strict_equal(freeze({}), freeze([])), strict_equal(freeze({"a": 1}), freeze([["a", 1]]))
    (False, False)
    """
    value_type = type(value)
    if value_type is int or value_type is str or value is None:
        return value
    if value_type is list or value_type is tuple:
        return tuple([freeze(item) for item in value])
    if value_type is dict:
        pairs = [(freeze(key), freeze(item)) for key, item in value.items()]
        return FrozenMap(sorted(pairs, key=repr))
    if value_type is set or value_type is frozenset:
        return frozenset(freeze(item) for item in value)
    return _NAN if value_type is float and value != value else value


_SELF_KEYED_TYPES = frozenset([int, str, type(None)])  # equal only if they are the same value
_NAN = float("nan")  # is equal to nothing, not even itself, but the same value


def strict_key(value: Any) -> Hashable:
    """Something that is equal for two frozen values exactly if they are the same value: Python
    holds True, 1 and 1.0 for equal, a history does not.

    >>> strict_key(1) == strict_key(True), strict_key((1,)) == strict_key((1.0,)), strict_key("a") == strict_key("a")
    (False, False, True)

    What is equal only to the same value is its own tag. All other tags begin with a type, which no
    such value does, so they differ from those.
    """
    value_type: Any = type(value)
    if value_type is int or value_type is str or value is None:
        return value  # type: ignore[no-any-return]
    if (value_type is tuple or value_type is frozenset) and _SELF_KEYED_TYPES.issuperset(
        map(type, value)
    ):
        return value  # type: ignore[no-any-return]
    if isinstance(value, tuple):
        return (value_type, *map(strict_key, value))
    if value_type is frozenset:
        return (value_type, frozenset(map(strict_key, value)))
    # NaN is not equal to itself
    return (value_type, value) if value == value else (value_type, None)


def strict_equal(a: Any, b: Any) -> bool:
    """Whether two frozen values are the same value (True is not 1)."""
    return a is b or ((a == b or a != a) and strict_key(a) == strict_key(b))
