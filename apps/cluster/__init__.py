"""The live cluster of an application, which extends the harness's `ExternalCluster`.

`ApplicationCluster` adds four parts to it: the stubs, the run's `certificates`, the `interception`
of requests, and `checkpoints`. It serves the runs that factory.py chooses.

It runs on an `ApplicationPlatform`, which adds what these parts need from the hosts to the
harness's `Platform`. Containers and the simulator each have a function that returns one.

client.py and session.py offer stubs and interception to the tests that call `weaklink.start`.
"""
