"""Find a smaller plan that reproduces a failure.

`saved_run` is `weaklink shrink`: it loads a saved run, and confirms and saves the smallest plan.
`shrinker` chooses the candidates without I/O, and `trials` runs them. The other modules are the
shrinker's passes.
"""
