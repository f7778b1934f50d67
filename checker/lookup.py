"""Find the model or checker that a name such as "cas-register:0" or "bank" refers to."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from functools import partial
from inspect import signature
from typing import Any

from weaklink.checker.interface import Checker
from weaklink.checker.linearizability.initial_state import (
    MODELS_WITH_INITIAL_VALUE,
    create_model_with_initial,
    parse_user_value,
)
from weaklink.checker.models import MODELS
from weaklink.checker.models.base import Model, as_model
from weaklink.checker.models.kv import STRING_MODEL_NAMES
from weaklink.checker.properties import OTHER_CHECKERS, WORKLOAD_CHECKERS
from weaklink.harness.base.errors import UserError, suggest_spelling
from weaklink.harness.base.plugins import import_object

# Checks ZooKeeper's guarantees, which are weaker than linearizability.
ZOOKEEPER_MODEL = "zookeeper"
# Multi-key transactions, which are checked against an isolation level.
REGISTER_TRANSACTION_MODEL = "rw-register"
TRANSACTION_MODELS = ("list-append", REGISTER_TRANSACTION_MODEL)
KEYED_VALUES_MODEL = "lin-kv"  # Its values are [key value] pairs, unless operations have a key.
# Maelstrom's names for workloads that other models check.
MODEL_ALIASES = {
    KEYED_VALUES_MODEL: "cas-register",
    "txn-list-append": "list-append",
    "txn-rw-register": "rw-register",
}
STALENESS_MODEL = "bounded-staleness"
JEPSEN_PREFIX = "jepsen:"  # Marks a workload that has the same name as a model.


def list_model_names() -> list[str]:
    """Return every built-in name that `weaklink check --model` accepts, apart from aliases."""
    return [*MODELS, ZOOKEEPER_MODEL, STALENESS_MODEL, *jepsen_workload_names()]


def jepsen_workload_names() -> list[str]:
    """Return the names of the workloads and other checkers as `--model` accepts them."""
    names = *WORKLOAD_CHECKERS, *OTHER_CHECKERS
    return [JEPSEN_PREFIX + name if name in MODELS else name for name in names]


def is_custom_model(model: str) -> bool:
    """Return whether `model` is a user's "module:name", without importing it."""
    name, has_argument, _ = model.partition(":")
    return bool(has_argument) and name not in MODELS and not build_workload_checker(model)


def is_register_transaction_model(model: str) -> bool:
    """Return whether `model` is rw-register, with or without levels."""
    return model.removeprefix(JEPSEN_PREFIX).partition(":")[0] == REGISTER_TRANSACTION_MODEL


def find_model(model: str, options: Mapping[str, str], value_format: str = "json") -> Any:
    """Return the model or workload checker that `model` names.

    For zookeeper and bounded-staleness, which have dedicated checkers, return the name itself.

    `options` are keyword arguments for a workload checker. `value_format` is the notation of the
    history's values, such as "json".

    Raises:
        UserError: If the name is unknown.
    """
    if model in (ZOOKEEPER_MODEL, STALENESS_MODEL):
        return model
    try:
        other_names = frozenset(list_model_names())
        return build_workload_checker(model, options, value_format) or resolve_model(
            model, other_names, value_format
        )
    except UserError as error:
        if options_for_level := suggest_level_options(model):
            message = f"{model!r} is a consistency level, not a model. {options_for_level}"
            raise UserError(f"--model: {message}") from error
        raise UserError(f"--model: {error}") from error


def suggest_level_options(name: str) -> str:
    """Return a sentence with the options that check the level `name`, or "" if it is no level."""
    from weaklink.checker.transactions.isolation_levels import parse_level  # It is slow to import.

    try:
        for level in name.split(","):
            parse_level(level)
    except ValueError:
        return ""
    return (
        "To check reads and writes at that level, pass "
        f"`--model register --consistency-models {shlex.quote(name)}`"
    )


def build_workload_checker(
    model: str, extra_options: Mapping[str, str] = {}, value_format: str = "json"
) -> Checker | None:
    """Build the workload checker that `model` names, or return None if it names none.

    A colon may follow the name, and then either the first argument (`bank:100`) or a JSON object of
    keyword arguments (`bank:{"negative": true}`).

    `extra_options` are further keyword arguments. `value_format` is the notation of the history's
    values, such as "json".

    Raises:
        UserError: If the checker rejects the arguments.
    """
    spec = model.removeprefix(JEPSEN_PREFIX)
    name, _, options_text = spec.partition(":")
    checkers = WORKLOAD_CHECKERS | OTHER_CHECKERS
    if name not in checkers or (spec == model and name not in jepsen_workload_names()):
        return None
    kwargs = {
        key: parse_user_value(raw, value_format) if key == "initial" else raw
        for key, raw in extra_options.items()
    }
    factory = partial(import_object(checkers[name]), **kwargs)
    argument = parse_user_value(options_text) if options_text else {}
    try:
        return factory(**argument) if isinstance(argument, dict) else factory(argument)  # type: ignore[no-any-return]
    except (TypeError, ValueError) as error:
        prefix = name if extra_options else f"{name!r} does not accept {options_text!r}"
        raise UserError(f"{prefix}: {error}") from None


def coerce_model(model: Any) -> Model:
    """Convert a user's model object or class to a Model, or raise UserError."""
    if not _find_missing_methods(model):
        return _adapt_model(model() if isinstance(model, type) else model)
    raise UserError(
        f"a model must define `initial()` and `step(state, f, value, result)`, but {model!r} does "
        "not"
    )


def resolve_model(
    spec: str, other_names: frozenset[str] = frozenset(), value_format: str = "json"
) -> Model:
    """Create the model that `spec` names.

    Args:
        spec: A name in MODELS with an optional argument, as JSON or a plain string.
            "cas-register:0" starts at 0, "stack:[1, 2]" starts with two elements, and "semaphore:3"
            has three permits. For a custom model, use "module:Class" or "module:function"; it is
            called without arguments.
        other_names: Other names that the caller accepts, for spelling suggestions.
        value_format: How the history's values were parsed ("json", "cells" or "text"). An initial
            value is parsed in the same way.

    Raises:
        UserError: If the model is unknown or rejects the argument.

    >>> type(resolve_model("register")).__name__, resolve_model("semaphore:3").initial()
    ('RegisterModel', 0)
    >>> resolve_model("register:[1]").initial(), resolve_model("register:x").initial()
    (((1,),), ('x',))
    """
    name, has_argument, argument_text = spec.partition(":")
    if name in MODELS:
        model: Model = (
            _create_bundled_model(name, argument_text, value_format)
            if has_argument
            else MODELS[name]()
        )
        return model
    if not has_argument:
        known_names = {*MODELS, *other_names}
        hint = suggest_spelling(spec, known_names)
        raise UserError(f"unknown model {spec!r}: {hint} (or module:Class for a custom model)")
    return _import_custom_model(spec)


def _create_bundled_model(name: str, argument_text: str, value_format: str) -> Any:
    """Create the built-in model `name` with the argument from a "name:argument" spec.

    If the argument is an initial value, it is parsed like the history's values, according to
    `value_format` ("json", "cells" or "text").
    """
    argument = parse_user_value(
        argument_text,
        value_format
        if name in MODELS_WITH_INITIAL_VALUE and name not in STRING_MODEL_NAMES
        else "json",
    )
    if name in STRING_MODEL_NAMES and not isinstance(
        argument, str
    ):  # For example, a string of digits.
        argument = argument_text
    if name not in MODELS_WITH_INITIAL_VALUE and not signature(MODELS[name]).parameters:
        raise UserError(f"model {name!r} takes no argument, but got {argument_text!r}")
    try:
        return (
            create_model_with_initial(name, argument)
            if name in MODELS_WITH_INITIAL_VALUE
            else MODELS[name](argument)
        )
    except (TypeError, ValueError, AttributeError) as error:
        raise UserError(f"model {name!r} does not accept {argument_text!r}: {error}") from error


def _import_custom_model(import_path: str) -> Model:
    """Import "module:name", call it if it is callable, and return the result as a Model."""
    try:
        factory = import_object(import_path)
    except UserError as error:
        raise UserError(f"model {import_path!r}: {error}") from error
    try:
        model = factory() if callable(factory) else factory
    except TypeError as error:
        raise UserError(
            f"model {import_path!r} must be callable without arguments: {error}"
        ) from error
    if missing := _find_missing_methods(model):
        raise UserError(
            f"{import_path!r} is not a model: it does not define {' or '.join(missing)}"
        )
    return _adapt_model(model)


def _find_missing_methods(candidate: object) -> list[str]:
    """Return which of the required model methods, `initial` and `step`, `candidate` lacks.

    The stubs that it inherits from `Model` count as missing.
    """
    methods = {name: getattr(candidate, name, None) for name in ("initial", "step")}
    return [
        name
        for name, method in methods.items()
        if not callable(method) or getattr(method, "__func__", method) is vars(Model)[name]
    ]


def _adapt_model(model: object) -> Model:
    """Wrap a user's object as a Model, raising UserError if it is not a valid model."""
    try:
        return as_model(model)
    except TypeError as error:
        raise UserError(str(error)) from None
