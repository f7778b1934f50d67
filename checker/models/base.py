"""Models: what a correct single copy of the object would do, one operation at a time."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence, Set
from typing import Any

from weaklink.harness.history import formatting

UPDATE = 0  # may change the state, or is legal only in some states
OBSERVER = 1  # never changes the state where it is legal
BLIND = 2  # legal in every state, and the state after it is always the same

DIFFERED = "precondition-failed"  # the value was compared, and was another
READS = frozenset({"read", "get"})

Head = tuple[str, Any, Any]  # an operation as a model sees it: f, value, result


class _Unknown:
    """Stands for a result that nobody saw."""

    def __repr__(self) -> str:
        return "UNKNOWN"

    def __reduce__(self) -> str:
        return "UNKNOWN"  # there is one, in every process


UNKNOWN = _Unknown()


class Model:
    """An object as a state machine. Define `initial` and `step`. The rest has defaults.

    States are hashable. Lists in values and results arrive as tuples.
    """

    name = ""
    noun = "value"  # what sentences call its state
    fs: Set[str] | None = None  # its operations: any other one makes the verdict unknown
    aliases: Mapping[str, str] = {}  # other words for them
    refusals: Set[str | None] = frozenset({DIFFERED})  # the errors that `refused` is asked about
    owned = False  # whether values arrive as (process, value)
    keyed = False  # whether all keys are one object: (key, value) and (key, result) arrive
    single: Model | None = None  # if keyed: the model of one key, for operations on one key each

    # Operations of a known shape. The verdict is unknown where one has another shape.
    texts: Set[str] = frozenset()  # called with a string, or two
    echoes: Set[str] = frozenset()  # value and answer are the same, unless one of them is None
    amounts: Set[str] = frozenset()  # add a number
    repeats: Set[str] = frozenset()  # their answers only repeat their value, and are ignored

    def initial(self) -> Any:
        """The state before anything has happened."""
        raise NotImplementedError

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """The state after this operation gave this result, or None if it cannot have. `result` is
        UNKNOWN where nobody saw it: then any result will do."""
        raise NotImplementedError

    def refused(self, f: str, value: Any, observed: Any) -> Head | None:
        """The operation that a refusal amounts to, or None if it tells nothing."""
        return None

    def unfit(self, f: str, value: Any, result: Any) -> str | None:
        """Why an operation means nothing here, in words: the verdict is then unknown."""
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """UPDATE, OBSERVER or BLIND. It must hold in every state. Unless a model defines this, a
        search finds the kinds by trying all states, if they are few."""
        return UPDATE

    def lands(self, f: str, value: Any, result: Any) -> Any:
        """The one state that an UPDATE leads to, or None if there are several."""
        return None

    def needs(self, f: str, value: Any, result: Any) -> Any:
        """The one state in which an operation is legal, or None. Beside `kind`, it lets an
        explanation begin in the middle of a history whose states grow."""
        return None

    def of(self, fs: Iterable[str]) -> Model:
        """The plainest model for a key on which only these operations were done."""
        return self

    def relaxed(self, heads: Sequence[Head]) -> tuple[Model, list[Head | None]] | None:
        """An easier model, and each head as it has it (None: left out), such that every order here
        is an order there. None if there is no such model."""
        return None

    def show(self, state: Any) -> str:
        """A state in words."""
        if isinstance(state, Set):
            return "{" + elements_of(state) + "}"
        return formatting.value(state[0] if isinstance(state, tuple) and len(state) == 1 else state)

    def why(self, state: Any, f: str, value: Any, result: Any) -> str | None:
        """Why an operation is not legal in a state; None leaves that to a general sentence."""
        return None

    def defines(self, method: Callable[..., Any]) -> bool:
        """Whether it has a method of its own in place of a default, such as `Model.kind`."""
        return getattr(getattr(self, method.__name__), "__func__", None) is not method


MEMBERS = tuple(name for name in vars(Model) if not name.startswith("_") and name != "defines")


def elements_of(state: Iterable[Any]) -> str:
    """The first dozen elements of a state that has no order, in words."""
    return formatting.few(map(formatting.value, sorted(state, key=repr)), 12)


class Wrapper(Model):
    """A model that borrows these `members` of another object, unless its own class has them. It has
    the defaults for the rest."""

    def __init__(
        self, model: Any, members: Iterable[str] = ("initial", "step", "kind", "lands")
    ) -> None:
        self.model = model
        for name in members:
            default, member = vars(Model)[name], getattr(model, name, None)
            # Another model's default is left out: its `of` would return that other model.
            is_there = member is not None and getattr(member, "__func__", member) is not default
            if is_there and getattr(type(self), name) is default:
                setattr(self, name, member)

    def defines(self, method: Callable[..., Any]) -> bool:
        """False also where the wrapped model has only the default."""
        is_default = isinstance(self.model, Model) and not self.model.defines(method)
        return not is_default and super().defines(method)


def as_model(thing: Any) -> Model:
    """A model, or any object with `initial` and `step`, as a Model."""
    if isinstance(thing, Model):
        return thing
    return Wrapper(thing, MEMBERS)


def is_bundled(model: Model) -> bool:
    """Whether a model is ours, and no user's."""
    return type(model) is not Wrapper and type(model).__module__.startswith("weaklink.checker.")


def unseen(model: Model, state: Any, f: str, value: Any) -> Any:
    """The state after an operation whatever it was answered, or None. A model of one's own may not
    know UNKNOWN, where its histories have no operation without an answer; then it is None, too."""
    try:
        return model.step(state, f, value, UNKNOWN)
    except Exception:
        return None


def unfit(model: Model, heads: Sequence[Head]) -> tuple[int, str] | None:
    """The place of the first head that the model says means nothing, and why."""
    for c, (f, value, _) in enumerate(heads if model.texts else ()):
        if f in model.texts and not all(
            type(it) is str for it in (value if f == "cas" else [value])
        ):
            return c, f"{f} takes strings"
    for c, head in enumerate(heads if model.defines(Model.unfit) else ()):
        if why := model.unfit(*head):
            return c, why
    return None


class FrozenMap(tuple[Any, ...]):
    """A map as its pairs; not the same value as a list of such pairs."""

    __slots__ = ()


def freeze(value: Any) -> Any:
    """A value as something hashable: lists as tuples, maps as tuples of pairs in key order.

    >>> freeze([1, [2, {"b": 1, "a": [2]}]])
    (1, (2, (('a', (2,)), ('b', 1))))
    >>> same(freeze({}), freeze([])), same(freeze({"a": 1}), freeze([["a", 1]]))
    (False, False)
    """
    kind = type(value)
    if kind is int or kind is str or value is None:
        return value
    if kind is list or kind is tuple:
        return tuple([freeze(item) for item in value])
    if kind is dict:
        pairs = [(freeze(key), freeze(item)) for key, item in value.items()]
        return FrozenMap(sorted(pairs, key=repr))
    if kind is set or kind is frozenset:
        return frozenset(freeze(item) for item in value)
    return _NAN if kind is float and value != value else value


_PLAIN = frozenset([int, str, type(None)])  # equal only if they are the same value
_NAN = float("nan")  # is equal to nothing, not even itself, but the same value


def tag(value: Any) -> Hashable:
    """Something that is equal for two frozen values exactly if they are the same value: Python
    holds True, 1 and 1.0 for equal, a history does not.

    >>> tag(1) == tag(True), tag((1,)) == tag((1.0,)), tag("a") == tag("a")
    (False, False, True)

    What is equal only to the same value is its own tag. All other tags begin with a type, which no
    such value does, so they differ from those.
    """
    kind: Any = type(value)
    if kind is int or kind is str or value is None:
        return value  # type: ignore[no-any-return]
    if (kind is tuple or kind is frozenset) and _PLAIN.issuperset(map(type, value)):
        return value  # type: ignore[no-any-return]
    if isinstance(value, tuple):
        return (kind, *map(tag, value))
    if kind is frozenset:
        return (kind, frozenset(map(tag, value)))
    return (kind, value) if value == value else (kind, None)  # NaN is not equal to itself


def same(a: Any, b: Any) -> bool:
    """Whether two frozen values are the same value (True is not 1)."""
    return a is b or ((a == b or a != a) and tag(a) == tag(b))
