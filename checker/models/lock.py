"""Models of locks and semaphores.

A failed acquire or release implies nothing about the state. It can fail for many reasons, such as a
current or recent holder or an expired lease, and a history does not record which.
"""

from __future__ import annotations

from typing import Any

from weaklink.checker.models.base import UNKNOWN, UPDATE, Model
from weaklink.harness.history import formatting
from weaklink.harness.history.values import FrozenMap, value_key


class _LockModel(Model):
    """The base class of lock models."""

    state_noun = "lock"
    operations = frozenset({"acquire", "release"})

    def kind(self, f: str, value: Any, result: Any) -> int:
        """Return UPDATE, because every acquire and release changes the lock's state."""
        return UPDATE

    def format_state(self, state: Any) -> str:
        """Format the lock's state for messages, as in "free" or "held"."""
        return str(state)


class MutexModel(_LockModel):
    """A lock without an owner, initially free.

    - `acquire` requires the lock to be free.
    - `release` requires the lock to be held, by any process.

    Neither has an argument or a result.
    """

    name = "mutex"

    def initial(self) -> Any:
        """Return the state "free"."""
        return "free"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return "held" after an acquire and "free" after a release, or None if it is illegal."""
        if f == "acquire":
            return "held" if state == "free" else None
        return "free" if state == "held" else None

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return "held" for an acquire and "free" for a release."""
        return "held" if f == "acquire" else "free"


class OwnerMutexModel(_LockModel):
    """A lock that only its holder may release, initially free.

    - `acquire` requires the lock to be free.
    - `release` requires the caller to hold the lock.

    The caller is the operation's process, or the `client` field if its value is a map, as in
    Jepsen's Hazelcast tests.
    """

    name = "owner-mutex"
    takes_process = True

    def initial(self) -> Any:
        """Return the free state. A state is the tuple `(holder,)`."""
        return (None,)

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the holder after an acquire or release, or None if the operation is illegal."""
        client = get_client(value, result)
        if f == "acquire":
            return client if state == (None,) else None
        return (None,) if state == client else None

    def resulting_state(self, f: str, value: Any, result: Any) -> Any:
        """Return `(caller,)` as the holder after an acquire, or `(None,)` after a release."""
        return get_client(value, result) if f == "acquire" else (None,)

    def format_state(self, state: Any) -> str:
        """Describe the lock as free, or name its holder."""
        return _format_owner(state)


class ReentrantMutexModel(_LockModel):
    """A lock that its holder may acquire repeatedly, and must release equally often.

    - `acquire` requires the lock to be free or held by the caller.
    - `release` requires the caller to hold the lock.

    The lock is initially free. The caller is identified as in OwnerMutexModel.

    Args:
        max_holds: The maximum hold count, or None for no limit.

    Raises:
        ValueError: If `max_holds` is neither None nor a positive integer.
    """

    name = "reentrant-mutex"
    takes_process = True

    def __init__(self, max_holds: int | None = None) -> None:
        if max_holds is not None and (type(max_holds) is not int or max_holds < 1):
            raise ValueError(
                f"the maximum hold count must be a positive integer, got {max_holds!r}"
            )
        self._max_holds = max_holds

    def initial(self) -> Any:
        """Return the free state. A state is `((holder,), hold count)`."""
        return (None,), 0

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Increment or decrement the hold count, or return None if the operation is illegal."""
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
        """Describe the holder and the hold count."""
        owner, hold_count = state
        return _format_owner(owner) + (f", {hold_count} times" if hold_count > 1 else "")


class FencedLockModel(_LockModel):
    """A lock that issues strictly increasing integer fencing tokens.

    - `acquire` requires the lock to be free. It returns the token, or null if that is unknown.
    - `release` takes the token or null, and requires the caller to hold the lock with that token.

    The lock is initially free, and tokens must be greater than 0. The caller is identified as in
    OwnerMutexModel. If a value is a map, the token is its `fence` field. An acquire with an unknown
    token is assumed to take at least the next one, which constrains later operations the least.
    """

    name = "fenced-lock"
    takes_process = True
    can_expire = False  # Whether the lock can become free without a release.

    def initial(self) -> Any:
        """Return the state of a free lock that has issued no token yet.

        A state is `((holder,), highest token, is_exact)`. If `is_exact` is False, the token is only
        a lower bound.
        """
        return (None,), 0, True

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Require tokens to be integers."""
        token = _raw_token(result if f == "acquire" else value[1])
        if token is None or token is UNKNOWN or type(token) is int:
            return None
        prefix = "an acquire must return" if f == "acquire" else "a release must take"
        return f"{prefix} an integer token, not {token!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the state after an acquire or release, or None if the operation is illegal.

        After an acquire with an unknown token, the token in the state is only a lower bound.
        """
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
        """Return the state after an operation whose token is known, and otherwise None."""
        token = get_fencing_token(result) if f == "acquire" else get_fencing_token(value[1])
        owner = get_client(value, result) if f == "acquire" else (None,)
        return None if token is None else (owner, token, True)

    def format_state(self, state: Any) -> str:
        """Describe the holder and the latest token."""
        owner, token, is_exact = state
        return f"{_format_owner(owner)}, after {'' if is_exact else 'at least '}token {token}"


class LeasedLockModel(FencedLockModel):
    """A fenced lock whose lease may expire at any time, without the holder's knowledge.

    - `acquire` returns a token that is greater than all earlier ones.
    - `release` takes the token or null, and requires that no other client has acquired the lock
      since the caller did.

    Only the tokens therefore protect against two concurrent holders.
    """

    name = "leased-lock"
    can_expire = True


class SemaphoreModel(_LockModel):
    """A counting semaphore, whose permits any process may acquire or release.

    - `acquire` takes a count n, and requires n permits to be available.
    - `release` takes a count n, and requires n permits to be in use.

    A count of null stands for 1.

    Args:
        permits: The total number of permits. All are initially available.

    Raises:
        ValueError: If `permits` is not a positive integer.
    """

    name = "semaphore"
    state_noun = "number of permits taken"

    def __init__(self, permits: int = 1) -> None:
        if type(permits) is not int or permits < 1:
            raise ValueError(f"the number of permits must be a positive integer, got {permits!r}")
        self.permits = permits

    def initial(self) -> Any:
        """Return 0. The state is the number of permits in use."""
        return 0

    def validate_op(self, f: str, value: Any, result: Any) -> str | None:
        """Require the count to be a positive integer or null."""
        if value is None or (type(value) is int and value > 0):
            return None
        return f"{f} takes a positive number of permits, or null for 1, not {value!r}"

    def step(self, state: Any, f: str, value: Any, result: Any) -> Any:
        """Return the number of permits in use after an operation, or None if it is illegal."""
        count = 1 if value is None else value
        taken = state + count if f == "acquire" else state - count
        return taken if 0 <= taken <= self.permits else None


def _format_owner(owner: tuple[Any]) -> str:
    return "free" if owner == (None,) else f"held by {formatting.format_value(owner[0])}"


def get_client(value: Any, result: Any) -> Any:
    """Return the client that performed a lock operation, as the tuple `(client,)`.

    `value` is `(process, argument)`. If `result` or the argument has a `client` field, that field
    names the client. Otherwise the process is the client.

    The tuple keeps a model's state distinct from None, which marks an illegal operation.
    """
    process, argument = value
    for source in (result, argument):
        if type(source) is FrozenMap and (client := dict(source).get("client")) is not None:
            return (value_key(client),)
    return (process,)


def get_fencing_token(value: Any) -> int | None:
    """Return the integer token in a result or argument, or None if there is none."""
    token = _raw_token(value)
    return token if type(token) is int else None


def _raw_token(value: Any) -> Any:
    return dict(value).get("fence") if type(value) is FrozenMap else value
