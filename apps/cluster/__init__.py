"""The live cluster of an application, which extends the harness's `ExternalCluster`.

Each of three subclasses adds one concern to the previous one: `StubCluster` serves stubs,
`InterceptingCluster` observes and disrupts requests, and `ApplicationCluster` saves checkpoints.
The last one serves the runs that selection.py chooses. Containers and the simulator extend it.

client.py and session.py offer stubs and interception to the tests that call `weaklink.start`.
"""
