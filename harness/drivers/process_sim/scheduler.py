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

from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import NoteCode, RunNote

ROUND_DURATION = 250 * MS
# before each step: the first actor, and those of two steps
DELAY_BY_LEVEL = (4 * MS, 100 * MS, 20 * MS)
MAX_DEPTH = len(DELAY_BY_LEVEL)
HOLD_LABEL = "hold"  # what these choices are called
FRACTION_RESOLUTION = 10**6  # how many shares there are from 0 to 1
MAX_REPORTED_DELAYS = 5  # holds that were given, of which a reader is told


class SeededScheduler:
    """Choices come from the `seed`; or they are `given`, and all others are 0. `choices` are those
    that were not 0, in their order. `now` is the world's time."""

    def __init__(
        self,
        seed: int | str,
        now: Callable[[], Nanos],
        depth: int = 0,
        replayed: Mapping[str, int] | None = None,
    ) -> None:
        self.choices: dict[str, int] = {}
        self.delays_actors = (
            bool(depth)
            if replayed is None
            else any(HOLD_LABEL in name.split() for name in replayed)
        )
        self._now, self._depth, self._replayed = now, depth, replayed
        self._rng = random_stream(seed, "schedule")
        self._origin: Nanos | None = None
        self._end: float = 0
        self._round = 0
        self._choice_counts = Counter[str]()  # of this round's choices
        # of this round, and for how long each is held
        self._actor_delays: dict[Hashable, Nanos] = {}
        self._steps = 0
        self._change_points: list[int] = []  # the first actor's place, and the steps; from 1
        self._round_maxima = (1, 1)  # actors and steps of a round
        self._searched_rounds = 0  # rounds that had no more than were reckoned with
        self._delay_messages: list[str] = []

    def start_rounds(self, origin: Nanos, duration: float = float("inf")) -> None:
        """Rounds begin at this moment, before which all is round 0. Actors are held only while it
        `duration` (ns), so that a system has peace to recover."""
        self._origin, self._end = origin, origin + duration

    def choose(self, label: str, bound: int) -> int:
        """A number from 0 on. One that is given may be any."""
        self._update_round()
        self._choice_counts[label] += 1
        name = f"{self._round} {label} {self._choice_counts[label]}"
        if self._replayed is None:
            choice = int(self._rng.random() * bound)
        else:
            choice = self._replayed.get(name, 0)
        if choice:
            self.choices[name] = choice
        return choice

    def choose_jitter(self, label: str, bound: int) -> int:
        """As `choose`, for what differs a little all the time. A search has no need of that."""
        return self.choose(label, 0 if self._depth else bound)

    def choose_fraction(self, label: str) -> float:
        """As `random.random`, for a fault that strikes where that is small."""
        return (
            1
            - (self.choose(label, FRACTION_RESOLUTION) % FRACTION_RESOLUTION + 1)
            / FRACTION_RESOLUTION
        )

    def step_delay(self, actor: Hashable, describe_actor: Callable[[], str]) -> Nanos:
        """An actor is about to take a step: for how long it is held first. `describe_actor` describes it."""
        if not self.delays_actors or self._origin is None or self._now() >= self._end:
            return 0
        self._update_round()
        if not self._change_points:
            self._change_points = [self._choose_change_point(level) for level in range(MAX_DEPTH)]
        self._steps += 1
        levels = [n for n, point in enumerate(self._change_points) if n and point == self._steps]
        if (
            actor not in self._actor_delays
            and len(self._actor_delays) + 1 == self._change_points[0]
        ):
            levels.append(0)
        delay = max(
            [self._actor_delays.get(actor, 0), *(DELAY_BY_LEVEL[level] for level in levels)]
        )
        self._actor_delays[actor] = delay
        if levels and self._replayed and len(self._delay_messages) < MAX_REPORTED_DELAYS:
            at = format_duration(self._now() - self._origin)
            self._delay_messages.append(
                f"at {at} {describe_actor()} was held for {format_duration(delay)}"
            )
        return delay

    def notes(self) -> list[RunNote]:
        """What a reader of the run should know."""
        if self._replayed is not None or not self._depth:
            return [RunNote(NoteCode.SCHEDULE_DELAY, message) for message in self._delay_messages]
        actors, steps = self._round_maxima
        odds = actors * steps ** (self._depth - 1)
        message = (
            f"orders were searched to depth {self._depth}: in each of {self._searched_rounds} rounds, a "
            f"race of that depth had a chance of at least 1 in {odds:,} to show"
        )
        return [RunNote(NoteCode.SCHEDULE_SEARCH, message)]

    def _choose_change_point(self, level: int) -> int:
        """The actor or step at which one is lowered in this round: any of as many as there have
        been in a round."""
        name = f"{self._round} {HOLD_LABEL} {level}"
        if self._replayed is not None:
            point = self._replayed.get(name, 0)
        else:
            point = (
                self._rng.randint(1, self._round_maxima[level > 0]) if level < self._depth else 0
            )
        if point:
            self.choices[name] = point
        return point

    def _update_round(self) -> None:
        current_round = (
            0 if self._origin is None else 1 + (self._now() - self._origin) // ROUND_DURATION
        )
        if current_round == self._round:
            return
        maxima = (
            max(self._round_maxima[0], len(self._actor_delays)),
            max(self._round_maxima[1], self._steps),
        )
        self._searched_rounds += bool(self._steps) and maxima == self._round_maxima
        self._round, self._round_maxima, self._steps, self._change_points = (
            current_round,
            maxima,
            0,
            [],
        )
        self._choice_counts.clear()
        self._actor_delays.clear()
