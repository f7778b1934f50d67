"""Several processes share the work; one that dies or hangs costs its own piece."""

from __future__ import annotations

import os
import signal
import time
from pathlib import Path

import pytest

from weaklink.harness.base.errors import InfrastructureError, PlanError, SourceLocation, UserError
from weaklink.harness.cli.execution import Hands
from weaklink.harness.runner.process_pool import carry_out

pytestmark = pytest.mark.timeout(120)


def handled(word: str) -> str:
    """What a piece of work comes to."""
    if word == "dies":
        os.kill(os.getpid(), signal.SIGKILL)
    if word == "hangs":
        time.sleep(600)
    if word == "is wrong":
        raise PlanError.at(SourceLocation("x.yaml", 1), "a", "invalid-yaml")
    if word.startswith("/"):
        try:
            Path(word, "begun").touch()
            time.sleep(600)
        finally:
            Path(word, "healed").touch()
    return word.upper()


def test_each_piece_comes_back_with_what_came_of_it() -> None:
    words = ["a", "dies", "b", "hangs", "c", "d"]
    patience = {"hangs": 0.5}
    done = list(carry_out(handled, words, 2, lambda word: patience.get(word, 60)))
    assert sorted((place, word) for place, word, _ in done) == list(enumerate(words))
    came = {word: answer for _, word, answer in done}
    lost = {word: came.pop(word) for word in ("dies", "hangs")}
    assert came == {word: word.upper() for word in "abcd"}
    assert all(isinstance(error, InfrastructureError) for error in lost.values())
    assert (lost["dies"].code, lost["dies"].info.fields) == ("worker-crashed", {"exit_status": -9})
    assert lost["hangs"].code == "worker-timeout"


def test_a_mistake_is_raised_as_it_was() -> None:
    with pytest.raises(PlanError) as wrong:
        list(carry_out(handled, ["a", "is wrong"], 1))
    assert wrong.value.issues == ((("x.yaml", 1), "", "a", "invalid-yaml"),)


def test_whoever_leaves_stops_all_which_heal(tmp_path: Path) -> None:
    came = carry_out(handled, [str(tmp_path), "a"], 2)
    assert next(came) == (1, "a", "A")
    while not (tmp_path / "begun").exists():
        time.sleep(0.01)
    came.close()  # type: ignore[attr-defined]
    assert (tmp_path / "healed").exists()


def test_machines_share_the_work() -> None:
    parts = [list(Hands(shard=f"{k}/3").share(range(7))) for k in (1, 2, 3)]
    assert parts == [[0, 3, 6], [1, 4], [2, 5]]
    with pytest.raises(UserError, match="--shard: expected K/N, such as 2/4, got '4/3'"):
        Hands(shard="4/3").share([])
