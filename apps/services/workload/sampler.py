"""Choose custom operations at random, and generate the values of their placeholders."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Mapping, Sequence
from itertools import count
from random import Random
from typing import Any, Protocol

from weaklink.apps.services.op_templates import ALL_FIELDS, compose_field, is_field_reference

UNIQUE = "unique"
OWNER = "login#"  # The field with the number of the login that owns an operation's records.
_DECIMAL_ALTERNATIVES = re.compile(r"(?=.*\.)-?\d+(\.\d+)?(\|-?\d+(\.\d+)?)+")
MAX_REMEMBERED_OPS = 1_000  # Per operation name: how many recent operations can be referenced.


def extract_input(values: Mapping[str, Any], source: str) -> dict[str, Any]:
    """Return the fields that an invocation copied from an earlier operation named `source`.

    >>> extract_input({"order.id": 7, "amount": 5}, "order")
    {'id': 7}
    """
    prefix = f"{source}."
    return {
        key.removeprefix(prefix): value for key, value in values.items() if key.startswith(prefix)
    }


class SampledOperation(Protocol):
    """An `OperationTemplate` or a `PythonOperation`, as the sampler sees it."""

    @property
    def name(self) -> str: ...
    @property
    def weight(self) -> float: ...
    @property
    def dependencies(self) -> frozenset[str]: ...
    @property
    def expressions(self) -> Mapping[str, str]: ...
    @property
    def composed_fields(self) -> Mapping[str, str]: ...
    @property
    def is_deletion(self) -> bool: ...


class OperationSampler:
    """Generates random invocations from weighted templates.

    It remembers the values of acknowledged operations, so that later operations can refer to them.
    """

    def __init__(self, templates: Mapping[str, SampledOperation], rng: Random) -> None:
        self._templates = templates
        self._rng = rng
        dependencies = frozenset().union(
            *(template.dependencies for template in templates.values())
        )
        self._acknowledged: dict[str, deque[Mapping[str, Any]]] = {
            name: deque(maxlen=MAX_REMEMBERED_OPS) for name in dependencies
        }
        self._references = {
            expression
            for template in templates.values()
            for expression in template.expressions.values()
            if is_field_reference(expression) and not expression.endswith(ALL_FIELDS)
        }
        self._unique_numbers = count(1)
        self._unique_counter = 0

    def fork(self, rng: Random) -> OperationSampler:
        """Return a sampler that remembers no operation, and shares the sequence of `unique`."""
        forked = OperationSampler(self._templates, rng)
        forked._unique_numbers = self._unique_numbers
        return forked

    def sample(self) -> tuple[str, dict[str, Any]]:
        """Choose a random custom operation, and return its name and its placeholder values.

        Operations that use values from another operation are eligible only after that one has
        succeeded.
        """
        eligible = self.list_eligible()
        template = self._rng.choices(eligible, [candidate.weight for candidate in eligible])[0]
        return template.name, self.generate_values(template)

    def list_eligible(self) -> Sequence[SampledOperation]:
        """Return the operations whose dependencies have succeeded, in the order of the plan."""
        return [
            template
            for template in self._templates.values()
            if all(self._acknowledged[name] for name in template.dependencies)
            and (len(template.dependencies) < 2 or self._find_owners(template))
        ]

    def _find_owners(self, template: SampledOperation) -> set[int | None]:
        """Return the logins for which each dependency has a record. None stands for no login."""
        owners = [
            {fields.get(OWNER) for fields in self._acknowledged[source]}
            for source in template.dependencies
        ]
        candidates = set[int | None]().union(*owners)
        return {owner for owner in candidates if all({owner, None} & known for known in owners)}

    def _choose_records(self, template: SampledOperation) -> dict[str, Mapping[str, Any]]:
        """Choose a record of each dependency, such that no two belong to different logins."""
        owners = self._find_owners(template)
        chosen = {}
        for source in sorted(template.dependencies):
            records = self._acknowledged[source]
            chosen[source] = self._rng.choice(
                [fields for fields in records if OWNER not in fields or fields[OWNER] in owners]
            )
            if OWNER in chosen[source]:
                owners = {chosen[source][OWNER]}
        return chosen

    def generate_values(self, template: SampledOperation) -> dict[str, Any]:
        """Return the placeholder values for one invocation of an eligible operation."""
        referenced = self._choose_records(template)
        self._unique_counter = next(self._unique_numbers)
        values = {
            name: self._evaluate(expression, referenced)
            for name, expression in template.expressions.items()
            if not expression.endswith(ALL_FIELDS)
        }
        for source, fields in referenced.items():
            if OWNER in fields:
                values[OWNER] = fields[OWNER]
            if f"{source}.{ALL_FIELDS}" in template.expressions.values():
                values |= {
                    f"{source}.{key}": value for key, value in fields.items() if "." not in key
                }
        for name, text in template.composed_fields.items():
            values[name] = compose_field(text, values)
        return values

    def _evaluate(self, expression: str, referenced: Mapping[str, Mapping[str, Any]]) -> Any:
        """Generate a value for a placeholder such as `unique`, `1..5`, `red|green` or `order.id`.

        `referenced` holds the field values of the earlier operations that it may refer to, by
        operation name.
        """
        if expression == UNIQUE:
            return self._unique_counter
        if is_field_reference(expression):
            source, _, name = expression.partition(".")
            return referenced[source].get(name)
        if "|" in expression:
            choice = self._rng.choice(expression.split("|"))
            return float(choice) if _DECIMAL_ALTERNATIVES.fullmatch(expression) else choice
        first, last = map(int, expression.split(".."))
        return self._rng.randint(min(first, last), max(first, last))

    def record_ok(self, name: str, values: Any) -> None:
        """Remember the field values of a successful operation, for use by later operations.

        A later operation refers to such a value with a placeholder like `{order.id}`, where "order"
        is `name`. Nothing is stored if no template refers to `name`, or if `values` lacks a field
        that a template needs.
        """
        if name not in self._acknowledged or not isinstance(values, Mapping):
            return
        references = (reference.partition(".") for reference in self._references)
        if all(field in values for source, _, field in references if source == name):
            self._acknowledged[name].append(values)
