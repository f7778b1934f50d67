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

A server's monitor derives the sessions and znodes from the server's log. The rules, by step, with
the section of the paper:

- *Applying a write.* A session's writes are executed once each, in the order sent, and only while
  the session is open and on that connection. A write succeeds only if its conditions hold. (2.2 and
  2.3.)
- *Ending a session.* Its ephemeral znodes are deleted. (2.1.)
- *Accepting a connection.* The log has given the session to this connection, and the server has
  applied everything that the session has seen. (4.4.)
- *Replying.* Replies are in the order of the requests, and agree with the log at their zxid. A read
  is no older than anything that the session has seen, and does not see the session's later writes.
  (2.3 and 4.4.)
- *Answering a sync.* The rule for Raft's reads applies. (4.4.)
- *Changing a watched znode.* The server sends one event in the same step, before any later reply.
  After a reconnection, it first sends the events that the session missed. (2.3; the guide.)
- *Expiring a session.* The leader has had no sign of the session's life for its whole timeout, and
  has led for that long. Followers report the sessions that they hear from. (4.4.)
- *Reconnecting, at the client.* The request has the latest zxid that the session has seen, and the
  watches that have not fired. (4.4; the guide.)
"""
