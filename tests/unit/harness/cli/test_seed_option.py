"""Every `--seed` takes an integer or a commit hash."""

from __future__ import annotations

import click
import pytest

from weaklink.harness.cli.definitions import maelstrom, running, searching

SEED_OPTIONS = [
    option
    for module in (maelstrom, running, searching)
    for command in vars(module).values()
    if isinstance(command, click.Command)
    for option in command.params
    if option.name == "seed"
]


@pytest.mark.parametrize(
    ("text", "seed"),
    [
        ("123456789", 123456789),
        ("3f832ae", 0x3F832AE),
        ("3F832AE6" * 5, 0x3F832AE),
        ("0123456", 123456),
        ("0123456f" * 8, 123456),
    ],
)
def test_hash_and_its_abbreviation_give_the_same_seed(text: str, seed: int) -> None:
    assert {option.type(text) for option in SEED_OPTIONS} == {seed}


@pytest.mark.parametrize("text", ["", "1e3", "random", "3f832ae-dirty"])
def test_other_text_is_refused(text: str) -> None:
    for option in SEED_OPTIONS:
        with pytest.raises(click.BadParameter):
            option.type(text)
