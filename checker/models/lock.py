"""Locks: who may go in, one at a time or a few.

That an acquire or a release was refused says nothing here: a lock may refuse for many reasons (it
is held, it was held a moment ago, the lease ran out), and a history does not say which.
"""

from __future__ import annotations

from typing import Any

from weaklink.checker.models.base import UNKNOWN, UPDATE, FrozenMap, Model
from weaklink.harness.history import formatting


class _LockModel(Model):
    """What all locks have in common."""

    state_noun = "lock"
    operations = frozenset({"acquire", "release"})

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Acquire and release both depend on the state."""
        return UPDATE

    def format_state(self, state: Any) -> str:
        """The state as it is."""
        return str(state)


class MutexModel(_LockModel):
    """A lock that does not say who holds it.

    - `acquire`: it was free, and is held;
    - `release`: it was held, and is free.

    Free at first. Neither has an argument or an answer.
    """

    name = "mutex"

    def initial(self) -> Any:
        """Free."""
        return "free"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Held after an acquire of a free lock, free after a release of a held one."""
        if f == "acquire":
            return "held" if state == "free" else None
        return "free" if state == "held" else None

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """An acquire always leads to a held lock, a release to a free one."""
        return "held" if f == "acquire" else "free"


class OwnerMutexModel(_LockModel):
    """A lock that only its holder may release.

    - `acquire`: it was free, and this process holds it;
    - `release`: this process held it, and it is free.

    Free at first. The holder is the operation's process, or what the operation's value names as
    `client` where that is a map, as Jepsen's tests of Hazelcast write it.
    """

    name = "owner-mutex"
    takes_process = True

    def initial(self) -> Any:
        """Free: nobody's."""
        return (None,)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Held by whoever acquires it while it is free."""
        client = get_client(value, result)
        if f == "acquire":
            return client if state == (None,) else None
        return (None,) if state == client else None

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """An acquire always leads to a lock held by its process, a release to a free one."""
        return get_client(value, result) if f == "acquire" else (None,)

    def format_state(self, state: Any) -> str:
        """Who holds it."""
        return _format_owner(state)


class ReentrantMutexModel(_LockModel):
    """A lock that its holder may acquire again, and must release as often.

    - `acquire`: it was free or this process's, and is this process's once more;
    - `release`: this process held it, and holds it once less.

    Free at first. `most` is how often it may be held at once. The holder is as in OwnerMutex.
    """

    name = "reentrant-mutex"
    takes_process = True

    def __init__(self, max_holds: int | None = None) -> None:
        if max_holds is not None and (type(max_holds) is not int or max_holds < 1):
            raise ValueError(f"expected how often it may be held, from 1, got {max_holds!r}")
        self._max_holds = max_holds

    def initial(self) -> Any:
        """Free: nobody's, held no times."""
        return (None,), 0

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Held once more, or once less."""
        client = get_client(value, result)
        owner, hold_count = state
        if f == "acquire":
            can_acquire = hold_count == 0 or (
                owner == client and (self._max_holds is None or hold_count < self._max_holds)
            )
            return (client, hold_count + 1) if can_acquire else None
        if hold_count == 0 or owner != client:
            return None
        return (client, hold_count - 1) if hold_count > 1 else self.initial()

    def format_state(self, state: Any) -> str:
        """Who holds it, and how often."""
        owner, hold_count = state
        return _format_owner(owner) + (f", {hold_count} times" if hold_count > 1 else "")


class FencedLockModel(_LockModel):
    """A lock that answers each acquire with a token, a whole number greater than all before it.

    - `acquire`, answered the token (null: it was not told): it was free, and is this process's;
    - `release`, of the token, or of null: this process held it, with that token; it is free.

    Free at first, before token 0. The holder is as in OwnerMutex; a value that is a map has the
    token as `get_fencing_token`. An acquire without an answer took some token, the next one at the least: of
    all that it can have taken that one forbids the least later on.
    """

    name = "fenced-lock"
    takes_process = True
    can_expire = False  # whether it may become free by itself

    def initial(self) -> Any:
        """Nobody's; the highest token so far is 0, and it is known."""
        return (None,), 0, True

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Tokens must be whole numbers."""
        token = _raw_token(result if f == "acquire" else value[1])
        if token is None or token is UNKNOWN or type(token) is int:
            return None
        prefix = "an acquire is answered" if f == "acquire" else "a release takes"
        return f"{prefix} a token, a whole number, not {token!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Held with a new token, or free again. A token that was not told is at least the number
        in the state."""
        owner, highest, is_exact = state
        client = get_client(value, result)
        if f == "acquire":
            if owner != (None,) and not self.can_expire:
                return None
            token = get_fencing_token(result)
            if token is None:
                return client, highest + 1, False
            return (client, token, True) if token > highest else None
        if owner != client:
            return None
        token = get_fencing_token(value[1])
        if token is None:
            return (None,), highest, is_exact
        token_matches = token == highest if is_exact else token >= highest
        return ((None,), token, True) if token_matches else None

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """The state after an operation whose token is known; else None."""
        token = get_fencing_token(result) if f == "acquire" else get_fencing_token(value[1])
        owner = get_client(value, result) if f == "acquire" else (None,)
        return None if token is None else (owner, token, True)

    def format_state(self, state: Any) -> str:
        """Who holds it, and the last token."""
        owner, token, is_exact = state
        return f"{_format_owner(owner)}, after {'' if is_exact else 'at least '}token {token}"


class LeasedLockModel(FencedLockModel):
    """A fenced lock whose lease may run out at any time: then it is free, though its holder has not
    released it, and may not know.

    - `acquire`, answered the token: greater than all before it;
    - `release`, of the token, or of null: nobody else had acquired it since.

    So tokens are all that keeps two holders apart.
    """

    name = "leased-lock"
    can_expire = True


class SemaphoreModel(_LockModel):
    """A number of permits, taken and given back by anybody.

    - `acquire` of n permits (null: of 1): there were so many left;
    - `release` of n permits (null: of 1): so many were taken.

    `permits` is how many there are; all are left at first.
    """

    name = "semaphore"
    state_noun = "number of permits taken"

    def __init__(self, permits: int = 1) -> None:
        if type(permits) is not int or permits < 1:
            raise ValueError(f"expected a number of permits from 1, got {permits!r}")
        self._permits = permits

    def initial(self) -> Any:
        """None is taken."""
        return 0

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Permits must be whole numbers from 1."""
        if value is None or (type(value) is int and value > 0):
            return None
        return f"{f} takes a number of permits from 1, or null for 1, not {value!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Take or give back permits, as long as there are enough."""
        count = 1 if value is None else value
        taken = state + count if f == "acquire" else state - count
        return taken if 0 <= taken <= self._permits else None


def _format_owner(owner: tuple[Any]) -> str:
    return "free" if owner == (None,) else f"held by {formatting.format_value(owner[0])}"


def get_client(value: Any, result: Any) -> Any:
    """Who an operation of an `owned` model is by: its client if its answer or its argument names
    one, else its process; in a tuple, so that it is never mistaken for nobody."""
    process, argument = value
    for source in (result, argument):
        if type(source) is FrozenMap and (client := dict(source).get("client")) is not None:
            return (client,)
    return (process,)


def get_fencing_token(value: Any) -> int | None:
    """The token in an answer or an argument, None where there is none."""
    token = _raw_token(value)
    return token if type(token) is int else None


def _raw_token(value: Any) -> Any:
    return dict(value).get("fence") if type(value) is FrozenMap else value
