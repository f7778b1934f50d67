"""Adapters for third-party databases. See docs/databases.md.

Each database has a package with these modules, as far as it needs them:

- `server` has the system, which starts and administers the servers.
- `client` performs a workload's operations.
- `spellings` declares the equivalent requests for each operation.
- `tasks` declares the work of the `maintenance` fault.
- `options` has the system's options in a plan.
- `guarantees` declares what the manual promises, and under which faults and settings.

The modules of the same names in this package have what all databases share, and `server` here has
their base class. A database's client library is imported only when a run connects.

Spellings and tasks reach more of a database's code without changing the history, so no checker
knows them.
"""
