"""Ask the user for an option that the command line lacks."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence

import click

from weaklink.harness.cli.terminal import echo


def answer_or_prompt(answer: str) -> str | Callable[[str, Sequence[str]], str]:
    """Return the value of `--entry`, or else, on a terminal, a function that asks for it."""

    def ask(question: str, choices: Sequence[str]) -> str:
        lines = (f"  {number}. {choice}" for number, choice in enumerate(choices, 1))
        echo("\n".join([question, *lines]), err=True)
        number: int = click.prompt("Number", type=click.IntRange(1, len(choices)), err=True)
        echo(f"To skip this question, add --entry {choices[number - 1]}", err=True)
        return choices[number - 1]

    return ask if not answer and sys.stdin.isatty() and sys.stderr.isatty() else answer
