"""Find a small plan that often reproduces a failure.

`saved_run` is `weaklink shrink`: it loads a saved run, and confirms and saves the result.
`profiles` chooses the stages for that run, and the `shrinker` gives each its share of the time.
The first stages make the plan small. If it then rarely fails with other seeds, `frequency` chooses
among the longer plans that `repetition` proposes. They perform no I/O: `trials` runs their
candidates. `summary` describes the result, and the other modules propose the candidates.
"""
