"""The scheduler, which makes all choices about ordering and timing in a simulation.

Each choice is an integer, where 0 is the default: no delay, no switch, no fault. Time is divided
into rounds, and a choice is named by its round, label and count, such as "13 delay n1 n2 4". A run
can therefore replay a subset of another run's choices, and the choices of later rounds keep their
names.

With a nonzero `depth`, each round searches interleavings independently with PCT (Burckhardt et al.,
"A Randomized Scheduler with Probabilistic Guarantees of Finding Bugs", ASPLOS 2010). PCT's threads
are called *actors* here: they are the threads of programs, and each direction of a connection.

PCT's proof depends only on the lowest priorities. One actor starts with a low priority, and at each
of `depth - 1` priority change points, the actor that takes the step gets a lower one. Because
simulated time passes, a low priority is implemented as a delay before each step; lower priorities
have longer delays. If n actors take k steps in a round, a race that needs `depth` ordering
constraints is found with probability at least 1 / (n * k ** (depth - 1)). The bound holds if the
other actors finish their part within the delay.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Mapping

from weaklink.apps.codes import AppNoteCode
from weaklink.apps.simulation.options import MAX_DEPTH
from weaklink.harness.base.durations import MS, Nanos, format_duration
from weaklink.harness.base.rng import random_stream
from weaklink.harness.base.run_notes import RunNote

ROUND_DURATION = 250 * MS
# The delay before each step: of the initial low-priority actor, and after each change point.
DELAY_BY_LEVEL = (4 * MS, 100 * MS, 20 * MS)
HOLD_LABEL = "hold"  # The label of the choices that select change points.
FRACTION_RESOLUTION = 10**6  # The number of distinct results of `choose_fraction`.
MAX_REPORTED_DELAYS = 5


class SeededScheduler:
    """Makes random scheduling choices, or replays recorded ones.

    Args:
        seed: The seed of the random choices.
        now: Returns the simulated time.
        depth: The bug depth for PCT. 0 disables the search.
        replayed: The choices to replay, by name. All others are then 0.

    Attributes:
        choices: The nonzero choices made so far, by name and in order.
        delays_actors: Whether `step_delay` can return a delay.
    """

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
        self._now = now
        self._depth = depth
        self._replayed = replayed
        self._rng = random_stream(seed, "schedule")
        self._origin: Nanos | None = None
        self._end: float = 0
        self._round = 0
        self._choice_counts = Counter[str]()  # By label, in this round.
        # The delay of each actor that has taken a step in this round.
        self._actor_delays: dict[Hashable, Nanos] = {}
        self._steps = 0
        # The number of the low-priority actor, then step numbers. All start at 1.
        self._change_points: list[int] = []
        self._round_maxima = (1, 1)  # The most actors and steps in any round so far.
        self._searched_rounds = 0  # Rounds that did not exceed the earlier maxima.
        self._delay_messages: list[str] = []

    def start_rounds(self, origin: Nanos, duration: float = float("inf")) -> None:
        """Start dividing simulated time into fixed-length rounds, beginning at `origin`.

        The scheduler names its random choices by round, and searches for races in each round
        separately. Choices before `origin` belong to round 0.

        The scheduler stops delaying threads and connections `duration` nanoseconds after `origin`,
        so that the system under test can recover.
        """
        self._origin = origin
        self._end = origin + duration

    def choose(self, label: str, bound: int) -> int:
        """Return and record a random integer in [0, bound) for a scheduling decision.

        `label` names the kind of decision. When a run is replayed, the recorded choice is returned
        instead, even if it is not below `bound`.
        """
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
        """Return and record a random integer in [0, bound) for a minor timing variation.

        `label` names the kind of variation. No jitter is added while the scheduler searches for
        races with deliberate delays (`depth` > 0), so the result is then 0.
        """
        return self.choose(label, 0 if self._depth else bound)

    def choose_fraction(self, label: str) -> float:
        """Return a random value in [0, 1), for deciding whether a probabilistic fault occurs.

        The default choice, 0, maps to the largest value, which causes no fault.
        """
        return (
            1
            - (self.choose(label, FRACTION_RESOLUTION) % FRACTION_RESOLUTION + 1)
            / FRACTION_RESOLUTION
        )

    def step_delay(self, actor: Hashable, describe_actor: Callable[[], str]) -> Nanos:
        """Return how long to delay the next action of `actor`, a thread or a connection.

        These delays expose races. `describe_actor` returns the actor's description for the notes of
        a replayed run.
        """
        if not self.delays_actors or self._origin is None or self._now() >= self._end:
            return 0
        self._update_round()
        if not self._change_points:
            self._change_points = [self._choose_change_point(level) for level in range(MAX_DEPTH)]
        self._steps += 1

        # The change point of level 0 counts actors, and those of the other levels count steps.
        levels = [
            level
            for level, point in enumerate(self._change_points)
            if level > 0 and point == self._steps
        ]
        is_new_actor = actor not in self._actor_delays
        if is_new_actor and len(self._actor_delays) + 1 == self._change_points[0]:
            levels.append(0)

        delay = max(
            [self._actor_delays.get(actor, 0), *(DELAY_BY_LEVEL[level] for level in levels)]
        )
        self._actor_delays[actor] = delay

        if levels and self._replayed and len(self._delay_messages) < MAX_REPORTED_DELAYS:
            at = format_duration(self._now() - self._origin)
            self._delay_messages.append(
                f"at {at}, {describe_actor()} was delayed by {format_duration(delay)}"
            )
        return delay

    def notes(self) -> list[RunNote]:
        """Return notes about thread and message scheduling for the run's report.

        For a replayed run, the notes describe the delays that were inserted. For a run that
        searched for races, one note gives the probability that the search would expose a given
        race.
        """
        if self._replayed is not None or not self._depth:
            return [
                RunNote(AppNoteCode.SCHEDULE_DELAY, message) for message in self._delay_messages
            ]
        actors, steps = self._round_maxima
        odds = actors * steps ** (self._depth - 1)
        message = (
            f"interleavings were searched for races with up to {self._depth} ordering "
            f"constraints: in each of {self._searched_rounds} rounds, the probability of exposing "
            f"a given race of this kind was at least 1 in {odds:,}"
        )
        return [RunNote(AppNoteCode.SCHEDULE_SEARCH, message)]

    def _choose_change_point(self, level: int) -> int:
        """Choose at random where to insert a delay in the current scheduling round.

        The delays expose races, following the PCT algorithm (probabilistic concurrency testing). A
        round has one delay for each `level`.

        Returns:
            For `level` 0, the number of the thread or connection that is slowed down from the
                start. For higher levels, the number of the step at which a delay begins. Both count
                from 1. A result of 0 means no delay.
        """
        name = f"{self._round} {HOLD_LABEL} {level}"
        if self._replayed is not None:
            point = self._replayed.get(name, 0)
        elif level < self._depth:
            max_actors, max_steps = self._round_maxima
            point = self._rng.randint(1, max_steps if level > 0 else max_actors)
        else:
            point = 0
        if point:
            self.choices[name] = point
        return point

    def _update_round(self) -> None:
        """Reset the per-round counters if simulated time has entered a new scheduling round."""
        current_round = (
            0 if self._origin is None else 1 + (self._now() - self._origin) // ROUND_DURATION
        )
        if current_round == self._round:
            return

        max_actors, max_steps = self._round_maxima
        maxima = (max(max_actors, len(self._actor_delays)), max(max_steps, self._steps))
        # A round counts as searched only if its change points could fall on any actor and any step.
        if self._steps and maxima == self._round_maxima:
            self._searched_rounds += 1

        self._round = current_round
        self._round_maxima = maxima
        self._steps = 0
        self._change_points = []
        self._choice_counts.clear()
        self._actor_delays.clear()
