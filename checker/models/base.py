"""The Model interface, a sequential specification of an object."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import Any

from weaklink.harness.base.text import join_truncated
from weaklink.harness.history import formatting

UPDATE = 0
"""The kind of an operation that may change the state, or is legal only in some states."""
OBSERVER = 1
"""The kind of an operation that never changes the state."""
BLIND = 2
"""The kind of an operation that is legal in every state, and always leads to the same state."""

PRECONDITION_FAILED = "precondition-failed"  # The value differed from the expected one.
READ_OPS = frozenset({"read", "get"})

OpClass = tuple[str, Any, Any]  # An operation as a model sees it: (f, value, result).


class _UnknownResult:
    """The type of UNKNOWN, the result of an operation that has no response."""

    def __repr__(self) -> str:
        return "UNKNOWN"

    def __reduce__(self) -> str:
        return "UNKNOWN"  # Unpickle to the singleton.


UNKNOWN = _UnknownResult()
"""The result that a model receives for an operation that has no response."""


class Model:
    """The sequential specification of an object, as a state machine.

    Subclasses must define `initial` and `step`; everything else has a default. States must be
    hashable and must not be None. Lists in values and results are passed as tuples.

    Attributes:
        name: The name of the model in plans and on the command line.
        state_noun: The noun for the state in messages.
        operations: The supported operations. Any other makes the verdict unknown. None allows all.
        aliases: Maps alternative operation names to those in `operations`.
        informative_errors: The errors for which `interpret_failure` is called.
        takes_process: Whether values are passed as `(process, value)`.
        multi_key: Whether all keys form one object. Values and results are then passed as `(key,
            value)` and `(key, result)`.
        single_key_model: For a multi-key model, the model to use if each operation touches one key.
        string_ops: Operations whose argument must be a string, or two strings for `cas`. Otherwise
            the verdict is unknown.
        echo_ops: Operations whose argument and result must be equal, unless one is None. Otherwise
            the verdict is unknown.
        increment_ops: Operations that add a number.
        ignored_result_ops: Operations whose results only repeat the argument, and are ignored.
    """

    name = ""
    state_noun = "value"
    operations: Set[str] | None = None
    aliases: Mapping[str, str] = {}
    informative_errors: Set[str | None] = frozenset({PRECONDITION_FAILED})
    takes_process = False
    multi_key = False
    single_key_model: Model | None = None

    string_ops: Set[str] = frozenset()
    echo_ops: Set[str] = frozenset()
    increment_ops: Set[str] = frozenset()
    ignored_result_ops: Set[str] = frozenset()

    def initial(self) -> Any:
        """Return the initial state."""
        raise NotImplementedError

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Apply one operation to a state.

        Args:
            state: The state before the operation. It must not be modified.
            f: The name of the operation, with aliases resolved.
            value: The argument.
            result: The recorded result. UNKNOWN means that there was no response, and any result
                must be accepted.

        Returns:
            The next state, or None if the operation cannot return `result` in `state`.
        """
        raise NotImplementedError

    def interpret_failure(self, f: str, value: Any, observed: Any) -> OpClass | None:
        """Translate a failure with one of the `informative_errors` into an operation.

        Args:
            f: The name of the failed operation.
            value: Its argument.
            observed: The value that it observed, or UNKNOWN.

        Returns:
            The `(f, value, result)` to pass to `step`, or None if the failure implies nothing about
                the state.
        """
        return None

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Check that an operation is well formed. A malformed one makes the verdict unknown.

        Args:
            f: The name of the operation.
            value: The argument.
            result: The result, or UNKNOWN.

        Returns:
            A message that describes the problem, or None if there is none.
        """
        return None

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Classify an operation, so that searches can prune.

        The classification must hold in every state. If a model does not override this method and
        has few states, searches infer the kinds by trying all states.

        Args:
            f: The name of the operation.
            value: The argument.
            result: The result, or UNKNOWN.

        Returns:
            OBSERVER if the operation never changes the state, BLIND if it is always legal and
                always leads to the same state, and otherwise UPDATE.
        """
        return UPDATE

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the state that an UPDATE leads to whenever it is legal.

        Args:
            f: The name of the operation.
            value: The argument.
            result: The result, or UNKNOWN.

        Returns:
            That state, or None if it depends on the previous state.
        """
        return None

    def required_state(self, f: str, value: Any, result: Any) -> Any:
        """Return the only state in which an operation is legal.

        Together with `kind`, this lets a counterexample start in the middle of a history whose
        states keep growing.

        Args:
            f: The name of the operation.
            value: The argument.
            result: The result, or UNKNOWN.

        Returns:
            That state, or None if there is no unique one.
        """
        return None

    def specialize(self, op_names: Iterable[str]) -> Model:
        """Return the simplest equivalent model for a key that uses only some operations.

        Args:
            op_names: The names of the operations on the key.
        """
        return self

    def relax(self, op_classes: Sequence[OpClass]) -> tuple[Model, list[OpClass | None]] | None:
        """Return a more permissive model that is easier to search, or None.

        Every linearization under this model must also be one under the relaxed model.

        Args:
            op_classes: The distinct `(f, value, result)` tuples among the operations on one key.

        Returns:
            The relaxed model, and a list with the replacement for each tuple in `op_classes`. A
                replacement of None drops those operations. The whole result is None if this model
                has no relaxation.
        """
        return None

    def format_state(self, state: Any) -> str:
        """Format a state for messages and plots.

        Args:
            state: A state of this model.
        """
        if isinstance(state, Set):
            return "{" + format_elements(state) + "}"
        return formatting.format_value(
            state[0] if isinstance(state, tuple) and len(state) == 1 else state
        )

    def explain_illegal(self, state: Any, f: str, value: Any, result: Any) -> str | None:
        """Explain why an operation is illegal in a state.

        Args:
            state: The state in which `step` returned None.
            f: The name of the operation.
            value: The argument.
            result: The result, or UNKNOWN.

        Returns:
            The explanation, or None to use a generic one.
        """
        return None

    def overrides(self, method: Callable[..., Any]) -> bool:
        """Return whether this model overrides a default method.

        Args:
            method: A method of Model, such as `Model.kind`.
        """
        return getattr(getattr(self, method.__name__), "__func__", None) is not method


MODEL_MEMBERS = tuple(
    name for name in vars(Model) if not name.startswith("_") and name != "overrides"
)


def format_elements(state: Iterable[Any]) -> str:
    """Format the first twelve elements of an unordered state."""
    return join_truncated(map(formatting.format_value, sorted(state, key=repr)), 12)


class ModelWrapper(Model):
    """A model that delegates the named `members` to another object.

    Members that a subclass defines take precedence. All others keep the defaults of Model.

    `members` names the attributes and methods to take from `model`. A member is skipped if `model`
    lacks it or only inherits Model's default. It is also skipped if the wrapper's own class
    overrides it.
    """

    def __init__(
        self, model: Any, members: Iterable[str] = ("initial", "step", "kind", "resulting_state")
    ) -> None:
        self.model = model
        for name in members:
            default = vars(Model)[name]
            member = getattr(model, name, None)
            # Skip inherited defaults: a bound `specialize` would return the wrapped model.
            is_custom = member is not None and getattr(member, "__func__", member) is not default
            if is_custom and getattr(type(self), name) is default:
                setattr(self, name, member)

    def overrides(self, method: Callable[..., Any]) -> bool:
        """Return whether the wrapper replaces the default implementation of `method`.

        `method` is a method of Model, such as `Model.kind`. Delegating to a wrapped Model that only
        inherits the default does not count.
        """
        is_default = isinstance(self.model, Model) and not self.model.overrides(method)
        return not is_default and super().overrides(method)


def as_model(model: Any) -> Model:
    """Return a Model unchanged, or wrap any other object that has `initial` and `step`."""
    if isinstance(model, Model):
        return model
    return ModelWrapper(model, MODEL_MEMBERS)


def is_bundled(model: Model) -> bool:
    """Return whether a model is part of Weaklink and not user-defined."""
    return type(model) is not ModelWrapper and type(model).__module__.startswith(
        "weaklink.checker."
    )


def step_ignoring_result(model: Model, state: Any, f: str, value: Any) -> Any:
    """Apply an operation to `state` as if the operation's result were unknown.

    Returns the next state, or None if the operation is illegal. An exception from the model also
    gives None, because custom models are not required to support unknown results.
    """
    try:
        return model.step(state, f, value, UNKNOWN)
    except Exception:  # The model need not support unknown results.
        return None


def find_invalid_op(model: Model, op_classes: Sequence[OpClass]) -> tuple[int, str] | None:
    """Find the first `(f, value, result)` that `model` rejects as malformed.

    Returns its index and the reason, or None if all are well formed.
    """
    if model.string_ops:
        for i, (f, value, _) in enumerate(op_classes):
            if f not in model.string_ops:
                continue
            arguments = value if f == "cas" else [value]
            if not all(type(argument) is str for argument in arguments):
                return i, f"the argument of {f} must consist of strings"
    if model.overrides(Model.validate_op):
        for i, op_class in enumerate(op_classes):
            if reason := model.validate_op(*op_class):
                return i, reason
    return None
