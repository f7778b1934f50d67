"""Find a small plan that often reproduces a failure.

`saved_run` is `weaklink shrink`: it loads a saved run, and confirms and saves the result.
`shrinker` makes the plan small. If it then rarely fails with other seeds, `frequency` chooses among
the longer plans that `repetition` proposes. `live_episodes` does both for a live run of episodes.
They perform no I/O: `trials` runs their candidates. The other modules are the shrinker's passes.
"""
