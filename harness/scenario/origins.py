"""Remember what one execution of a script has sent and created."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from weaklink.checker.effects.forms import KnownValues, list_new_keys
from weaklink.harness.contracts.effects import Effects
from weaklink.harness.contracts.stub_calls import StubCall
from weaklink.harness.scenario.ports import HeldRequest

_EARLIER_CALLS = 200  # Enough to recognize the constants of responses.


def list_members(name: str, value: object) -> Iterator[tuple[str, str]]:
    """Yield the path and the text of each scalar in JSON data that is called `name`."""
    if isinstance(value, dict):
        for member, inner in value.items():
            yield from list_members(f"{name}.{member}", inner)
    elif isinstance(value, list):
        for inner in value:
            yield from list_members(name, inner)
    elif type(value) in (str, int, float):
        yield name, str(value)


def list_issued_values(calls: Sequence[StubCall], start: int) -> KnownValues:
    """Return the values that stubs have issued from `calls[start]` on: no echoes or constants."""
    earlier = calls[max(0, start - _EARLIER_CALLS) : start]
    seen = {value for call in earlier for _, value in list_members("", call.response)}
    issued = defaultdict[str, set[str]](set)
    for call in calls[start:]:
        seen |= {it for _, it in list_members("", [call.json, call.form, call.params, call.query])}
        for name, value in list_members("response", call.response):
            if value not in seen:
                issued[value].add(f"the {name} of {call.service}")
    return issued


class OriginLog:
    """The values that a request may copy. Only writes are numbered, because polls vary."""

    def __init__(self) -> None:
        self._earlier = defaultdict[str, set[str]](set)
        self._inputs: Iterable[tuple[str, str]] = ()
        self._write_count, self._is_write = 0, False

    def add_request(self, request: HeldRequest) -> None:
        """Note the inputs of the next request."""
        self._inputs = request.inputs
        self._write_count += not request.is_safe
        self._is_write = not request.is_safe

    def add_effects(self, effects: Effects) -> None:
        """Keep the inputs and the new keys of the latest request for the later ones."""
        if not self._is_write:
            return
        for name, value in self._inputs:
            self._earlier[value].add(f"the {name} of write {self._write_count}")
        for table, key in list_new_keys(effects):
            self._earlier[key].add(f"the key that write {self._write_count} inserted into {table}")

    def list_known(self) -> KnownValues:
        """Return the origins of each value that the latest request can know."""
        known = defaultdict(set, {value: {*names} for value, names in self._earlier.items()})
        for name, value in self._inputs:
            known[value].add(f"the request's {name}")
        return known
