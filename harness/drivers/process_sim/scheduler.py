"""The schedule of a simulated world: all choices of who goes next, and how long something takes.

Each choice is a number, of which 0 is the ordinary thing: no delay, no switch, no fault. It has a
name by the round in which it is made, such as "13 delay n1 n2 4". So a run can be given the choices
of another with some left out, and all that comes in later rounds keeps its name.

With a `depth`, orders are searched by PCT (Burckhardt et al., ASPLOS 2010), anew in each round. Its
threads are the *actors* here: threads of programs, and each direction of a connection. Its proof
needs only the lowest priorities: one actor has a low one from the start, and at `depth - 1` steps
whoever takes them gets a lower one. Since time passes here, to have a low priority is to be held
before each step, the longer the lower it is. Where n actors take k steps in a round, a race that
needs `depth` pairs of steps in a certain order is met with a chance of 1 in n * k ** (depth - 1).
That holds where the others need less time for their part than an actor is held."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Mapping

from weaklink.harness.base.durations import MS, Nanos, show
from weaklink.harness.base.notes import NoteCode, RunNote
from weaklink.harness.base.rng import stream

ROUND = 250 * MS
HELD = (4 * MS, 100 * MS, 20 * MS)  # before each step: the first actor, and those of two steps
DEEPEST = len(HELD)
HOLD = "hold"  # what these choices are called
FINE = 10**6  # how many shares there are from 0 to 1
TOLD = 5  # holds that were given, of which a reader is told


class Schedule:
    """Choices come from the `seed`; or they are `given`, and all others are 0. `made` are those
    that were not 0, in their order. `now` is the world's time."""

    def __init__(
        self,
        seed: int | str,
        now: Callable[[], Nanos],
        depth: int = 0,
        given: Mapping[str, int] | None = None,
    ) -> None:
        self.made: dict[str, int] = {}
        self.holds = bool(depth) if given is None else any(HOLD in it.split() for it in given)
        self._now, self._depth, self._given = now, depth, given
        self._rng = stream(seed, "schedule")
        self._origin: Nanos | None = None
        self._end: float = 0
        self._round = 0
        self._counts = Counter[str]()  # of this round's choices
        self._actors: dict[Hashable, Nanos] = {}  # of this round, and for how long each is held
        self._steps = 0
        self._points: list[int] = []  # the first actor's place, and the steps; from 1
        self._most = (1, 1)  # actors and steps of a round
        self._searched = 0  # rounds that had no more than were reckoned with
        self._told: list[str] = []

    def begin(self, origin: Nanos, lasts: float = float("inf")) -> None:
        """Rounds begin at this moment, before which all is round 0. Actors are held only while it
        `lasts` (ns), so that a system has peace to recover."""
        self._origin, self._end = origin, origin + lasts

    def choose(self, what: str, below: int) -> int:
        """A number from 0 on. One that is given may be any."""
        self._look_at_the_time()
        self._counts[what] += 1
        name = f"{self._round} {what} {self._counts[what]}"
        if self._given is None:
            number = int(self._rng.random() * below)
        else:
            number = self._given.get(name, 0)
        if number:
            self.made[name] = number
        return number

    def vary(self, what: str, below: int) -> int:
        """As `choose`, for what differs a little all the time. A search has no need of that."""
        return self.choose(what, 0 if self._depth else below)

    def share(self, what: str) -> float:
        """As `random.random`, for a fault that strikes where that is small."""
        return 1 - (self.choose(what, FINE) % FINE + 1) / FINE

    def step(self, actor: Hashable, who: Callable[[], str]) -> Nanos:
        """An actor is about to take a step: for how long it is held first. `who` describes it."""
        if not self.holds or self._origin is None or self._now() >= self._end:
            return 0
        self._look_at_the_time()
        if not self._points:
            self._points = [self._point(level) for level in range(DEEPEST)]
        self._steps += 1
        levels = [n for n, point in enumerate(self._points) if n and point == self._steps]
        if actor not in self._actors and len(self._actors) + 1 == self._points[0]:
            levels.append(0)
        held = max([self._actors.get(actor, 0), *(HELD[level] for level in levels)])
        self._actors[actor] = held
        if levels and self._given and len(self._told) < TOLD:
            at = show(self._now() - self._origin)
            self._told.append(f"at {at} {who()} was held for {show(held)}")
        return held

    def notes(self) -> list[RunNote]:
        """What a reader of the run should know."""
        if self._given is not None or not self._depth:
            return [RunNote(NoteCode.SCHEDULE_DELAY, message) for message in self._told]
        actors, steps = self._most
        odds = actors * steps ** (self._depth - 1)
        message = (
            f"orders were searched to depth {self._depth}: in each of {self._searched} rounds, a "
            f"race of that depth had a chance of at least 1 in {odds:,} to show"
        )
        return [RunNote(NoteCode.SCHEDULE_SEARCH, message)]

    def _point(self, level: int) -> int:
        """The actor or step at which one is lowered in this round: any of as many as there have
        been in a round."""
        name = f"{self._round} {HOLD} {level}"
        if self._given is not None:
            point = self._given.get(name, 0)
        else:
            point = self._rng.randint(1, self._most[level > 0]) if level < self._depth else 0
        if point:
            self.made[name] = point
        return point

    def _look_at_the_time(self) -> None:
        number = 0 if self._origin is None else 1 + (self._now() - self._origin) // ROUND
        if number == self._round:
            return
        most = max(self._most[0], len(self._actors)), max(self._most[1], self._steps)
        self._searched += bool(self._steps) and most == self._most
        self._round, self._most, self._steps, self._points = number, most, 0, []
        self._counts.clear()
        self._actors.clear()
