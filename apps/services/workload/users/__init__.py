"""Workloads and properties that the user writes in Python.

See apps/docs/reference/python-workloads.md.

- `api` has the `User` class and the decorators.
- `loader` imports the user's module, and `assertions` instruments its `assert` statements.
- `session` runs one user in a thread, and `http_tracking` records what its HTTP client sent.
- `outcomes` classifies an operation as ok, fail or indeterminate.
- `client` performs operations, and `property_run` evaluates properties.
"""
