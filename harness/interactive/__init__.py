"""A plan's system, controlled from `weaklink shell` or, as below, from a test: `weaklink.start`.

    test process        server process            cluster's event loop
    Cluster  <------->  Gateway  <------------->  ClusterSession  <-->  nodes
    any client <-TCP->  (the machine's network)   (a network namespace, or the simulator)

The server is a separate process because only a single-threaded process can enter a user namespace,
and so that the nodes are unaffected by whatever a test patches or blocks.
"""
