"""A stream gives the same values whether it is reseeded at once or at its next draw."""

from __future__ import annotations

from random import Random

from weaklink.harness.drivers.sim.random_streams import RandomStreams


def test_lazy_reseeding_does_not_change_the_values() -> None:
    streams = RandomStreams(7)
    choices = Random(0)
    eager = streams.create("a", "same", is_busy=True)
    lazy = streams.create("b", "same")
    draws = {"random": (), "randrange": (1000,), "gauss": (0, 1), "randbytes": (3,), "seed": (1,)}
    for now in range(500):
        if choices.random() < 0.4:
            streams.reseed(now)
        else:
            method, args = choices.choice(list(draws.items()))
            assert getattr(eager, method)(*args) == getattr(lazy, method)(*args)
