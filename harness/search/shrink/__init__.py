"""Find a smaller plan that reproduces a failure.

`saved_run` is `weaklink shrink`: it loads a saved run, executes the candidates, and saves the
result. `shrinker` chooses the candidates, without I/O. The other modules are its passes.
"""
