"""What the clusters of all kinds of system share.

Each kind has a `LiveCluster` subclass and a `NodeLauncher`, and one `NodeSupervisor` manages the
lifecycle of the processes. Before it kills a node that hangs, the supervisor appends the node's
stacks to its log.

A cluster describes each exit as a `NodeExit`. Its `FailureLog` passes that to the run's judge.
"""
