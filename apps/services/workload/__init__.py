"""The workload of a user's application: the operations and properties that a plan defines.

It knows the system only as a `MultiServiceSystem`, and receives the addresses from the driver.

- `sampler` and `generator` choose the operations and their values.
- `scripts` does that for a sweep, which performs one operation at a time.
- `operations` performs those that are written in YAML, after the `login`.
- `users` performs those that are written in Python, and calls Python properties.
- `queries` sends the queries of properties, and `poller` decides when.
- `assembly` combines these for one run.
"""
