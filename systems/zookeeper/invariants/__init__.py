"""The rules of ZooKeeper's sessions, checked at each step of a simulated run.

"The paper" is Hunt et al., "ZooKeeper: Wait-free coordination for Internet-scale systems" (USENIX
ATC 2010), and "the guide" is the ZooKeeper Programmer's Guide. A server's monitor extends that of
Raft (see systems.raft.invariants).

    server       passes each message and applied entry to the rules
    model        the sessions and znodes that the log implies, and which writes may succeed
    connection   the order and freshness of replies, and watches
    expiry       when a leader may expire a session
    client       what a client tells the next server when it reconnects
    cite         the earlier steps that a violation shows in its picture
    meanings     what each code means
"""
