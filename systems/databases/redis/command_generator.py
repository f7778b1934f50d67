"""Generate sequences of commands from their grammars, without knowing what any of them does.

`COMMAND DOCS` calls a stream ID, a field and a bit width all "string". The generator therefore
tries several kinds of value for each argument, and learns which of them change any data. It
also keeps the sequences that had an effect, and continues those whose last step was the rarest.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from random import Random

from msgspec import Struct

from weaklink.harness.interfaces.same_state import CASE
from weaklink.systems.databases.redis.command_docs import CommandArgument, CommandGrammar

GENERIC_GROUP = "generic"  # Its commands apply to keys of any type.
MAX_PREFIX_LENGTH = 10
PREFIXES_PER_FEATURE = 4
_SYMBOLS = ("$", ">", "-", "+")
# No integer lies between 100,000 and 2**53: as an offset, it would allocate hundreds of megabytes.
_VALUES = {
    "word": ("a", "a", "b", "c"),
    "small": ("0", "1", "1", "2", "3", "5"),
    "negative": ("-1", "-2"),
    "large": ("50", "300", "5000", "100000"),
    "extreme": (str(2**53 + 1), str(2**63 - 1), str(-(2**63))),
    "future": ("4102444800", "4102444800000"),
    "fraction": ("0.5", "-1.5", "1e-7", "1e17", "3e300", "inf", "-inf", "-0"),
    "pair": ("0-1", "1-1", "2-0", "3-1", "9-9"),
    "bound": ("(1", "[a", "(c"),
    "width": ("u8", "i5", "i64"),
    "long": ("", "x" * 70, "y" * 300),  # Compact encodings hold at most 64 bytes.
    **{symbol: (symbol,) for symbol in _SYMBOLS},
}
_KEYS = (*[f"k:{CASE}"] * 5, f"l:{CASE}")
_AGAIN = "again"  # A value that an argument of the same name has had with effect.
_WEIGHTS: dict[str, dict[str, float]] = {
    "integer": {"small": 8, "negative": 1, "large": 4, "extreme": 0.5},
    "double": {"small": 4, "negative": 1, "large": 1, "extreme": 0.5, "fraction": 3},
    "unix-time": {"small": 1, "future": 4, "extreme": 0.5},
    "string": {
        **dict.fromkeys(_VALUES, 1),
        **dict.fromkeys(_SYMBOLS, 6),
        "future": 0,
        "word": 10,
        "small": 4,
        "pair": 6,
        _AGAIN: 30,
    },
}
_NO_EFFECT_REWARD = 0.3
# These errors say little about the values of the arguments.
_STATE_ERROR_WEIGHT = 0.1
_STATE_ERROR = re.compile(r"WRONGTYPE|no such|requires the key", re.IGNORECASE)

_Feature = tuple[str, str]  # A command, with an option, the size of its effect, or its predecessor.


class _Choice(Struct, frozen=True):
    argument: str
    kind: str
    value: str


class DrawnCommand(Struct):
    """A generated command, with the choices that led to its `words`."""

    grammar: CommandGrammar
    words: list[str]
    choices: list[_Choice] = []
    options: list[str] = []


class _Shape(Struct, frozen=True):
    """What all arguments of one command share, since their counts must often match."""

    repeats: int
    option_probability: float
    prefix: Sequence[DrawnCommand]


class _Score(Struct):
    """The rewards of a kind of value as some argument. They start high, so that each is tried."""

    total: float = 1
    count: float = 1


class CommandGenerator:
    """Draws sequences on two keys, whose names contain `{case}`."""

    def __init__(self, commands: Sequence[CommandGrammar], rng: Random) -> None:
        self._rng = rng
        self._by_group: dict[str, list[CommandGrammar]] = defaultdict(list)
        for command in commands:
            self._by_group[command.group].append(command)
        self._generic = self._by_group.pop(GENERIC_GROUP, [])
        # By the name of a command, that of an argument, and the kind of value.
        self._scores: dict[tuple[str, str, str], _Score] = defaultdict(_Score)
        self._effects = Counter[str]()
        self._creators: set[str] = set()  # The commands that have had an effect without any key.
        self._feature_counts = Counter[_Feature]()
        # By the group of their last command.
        self._prefixes: dict[str, dict[_Feature, list[list[DrawnCommand]]]] = defaultdict(dict)

    def draw_sequences(self, count: int, focus: float) -> list[list[DrawnCommand]]:
        """Return new sequences, most of which continue an earlier one.

        A higher `focus` gives more weight to the commands that have seldom had an effect.
        """
        rng = self._rng
        weights = self._weigh(focus)
        needs = [sum(weights[each.name] for each in group) for group in self._by_group.values()]
        sequences = []
        for group in rng.choices(list(self._by_group), needs, k=count):
            prefix = []
            if (by_feature := self._prefixes[group]) and rng.random() < 0.8:
                rarities = [1 / self._feature_counts[feature] for feature in by_feature]
                (candidates,) = rng.choices(list(by_feature.values()), rarities)
                prefix = rng.choice(candidates)
            sequences.append(self._extend(prefix, group, weights))
        return sequences

    def learn(self, sequence: Sequence[DrawnCommand], outcomes: Sequence[int | str]) -> None:
        """Take note of how many changes each command made, or else of its error."""
        effective: list[DrawnCommand] = []
        for command, outcome in zip(sequence, outcomes, strict=True):
            grammar = command.grammar
            reward = 0.0
            weight = 1.0
            if isinstance(outcome, int):
                reward = 1.0 if outcome else _NO_EFFECT_REWARD
            elif _STATE_ERROR.search(outcome):
                weight = _STATE_ERROR_WEIGHT
            for choice in command.choices:
                score = self._scores[grammar.name, choice.argument, choice.kind]
                score.total += reward
                score.count += weight
            if isinstance(outcome, int) and outcome:
                self._effects[grammar.name] += 1
                if grammar.group != GENERIC_GROUP:  # Those mostly delete what was built up.
                    effective.append(command)
                    self._keep(effective, outcome)

    def _keep(self, sequence: list[DrawnCommand], changes: int) -> None:
        """Keep a sequence under each feature of its last step, unless shorter ones have it."""
        last = sequence[-1]
        previous = sequence[-2].grammar.name if len(sequence) > 1 else ""
        if not previous:
            self._creators.add(last.grammar.name)
        symbols = [choice.kind for choice in last.choices if choice.kind in _SYMBOLS]
        amounts = [f"{min(changes, 3)} changes with {symbol}" for symbol in ("", *symbols)]
        for detail in dict.fromkeys((f"after {previous}", *last.options, *amounts)):
            feature = (last.grammar.name, detail)
            self._feature_counts[feature] += 1
            if len(sequence) <= MAX_PREFIX_LENGTH:
                prefixes = self._prefixes[last.grammar.group].setdefault(feature, [])
                prefixes.sort(key=len)
                prefixes[PREFIXES_PER_FEATURE - 1 :] = [list(sequence)]

    def _weigh(self, focus: float) -> dict[str, float]:
        """Return the weight of each command. A read can at most delete what has expired."""
        weights = {}
        for commands in (self._generic, *self._by_group.values()):
            for command in commands:
                effects = self._effects[command.name] if "write" in command.flags else 10_000
                weights[command.name] = (3 + effects) ** -focus
        return weights

    def _extend(
        self, prefix: list[DrawnCommand], group: str, weights: Mapping[str, float]
    ) -> list[DrawnCommand]:
        """Add commands from a random part of a group, and a few others (swarm testing)."""
        rng = self._rng
        pool = self._by_group[group] + rng.sample(self._generic, min(2, len(self._generic)))
        if rng.random() < 0.1:
            pool += rng.choice(list(self._by_group.values()))
        shares = [rng.choice((0.1, 1, 1, 4)) * weights[command.name] for command in pool]
        sequence = list(prefix)
        # Most commands have no effect on a collection that is empty or very small.
        if creators := [each for each in self._by_group[group] if each.name in self._creators]:
            for grammar in rng.choices(creators, k=rng.choice((0, 0, 1, 2, 4))):
                position = rng.choice((0, len(sequence)))
                sequence.insert(position, self._draw_command(grammar, prefix))
        grammars = rng.choices(pool, shares, k=rng.randint(3, 12))
        return sequence + [self._draw_command(grammar, sequence) for grammar in grammars]

    def _draw_command(
        self, grammar: CommandGrammar, prefix: Sequence[DrawnCommand]
    ) -> DrawnCommand:
        rng = self._rng
        command = DrawnCommand(grammar, grammar.name.split())
        shape = _Shape(rng.choice((1, 1, 1, 2, 2, 3, 6)), rng.choice((0.1, 0.3, 0.6)), prefix)
        for argument in grammar.arguments:
            self._add_argument(command, argument, shape)
        return command

    def _add_argument(
        self, command: DrawnCommand, argument: CommandArgument, shape: _Shape
    ) -> None:
        rng = self._rng
        if "optional" in argument.flags and rng.random() >= shape.option_probability:
            return
        for index in range(shape.repeats if "multiple" in argument.flags else 1):
            if argument.token and (index == 0 or "multiple_token" in argument.flags):
                command.words.append(argument.token)
                command.options.append(argument.token)
            if argument.type == "oneof":
                alternative = rng.choice(argument.arguments)
                command.options.append(alternative.token or alternative.name)
                self._add_argument(command, alternative, shape)
            elif argument.type == "block":
                for part in argument.arguments:
                    self._add_argument(command, part, shape)
            elif argument.type != "pure-token":
                command.words.append(self._draw_value(command, argument, shape))

    def _draw_value(self, command: DrawnCommand, argument: CommandArgument, shape: _Shape) -> str:
        rng = self._rng
        if argument.type == "key":
            used = [word for other in shape.prefix for word in other.words if word in _KEYS]
            return rng.choice(used if used and rng.random() < 0.6 else _KEYS)
        if argument.type == "integer" and argument.name.startswith("num"):
            return str(shape.repeats)
        earlier = []
        if argument.type == "string":
            earlier = [
                choice.value
                for other in shape.prefix
                for choice in other.choices
                if choice.argument == argument.name and choice.kind not in _SYMBOLS
            ]
        priors = _WEIGHTS[argument.type]
        kinds = [kind for kind in priors if earlier or kind != _AGAIN]
        weights = []
        for kind in kinds:
            score = self._scores[command.grammar.name, argument.name, kind]
            weights.append(priors[kind] * (score.total / score.count) ** 3)
        (kind,) = rng.choices(kinds, weights)
        # One wrong value spoils a command, so a repeated argument mostly keeps its kind.
        same = [choice.kind for choice in command.choices if choice.argument == argument.name]
        if same and same[0] in kinds and rng.random() < 0.7:
            kind = same[0]
        value = rng.choice(earlier if kind == _AGAIN else _VALUES[kind])
        command.choices.append(_Choice(argument.name, kind, value))
        return value
