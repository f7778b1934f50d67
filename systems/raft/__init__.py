"""The Raft consensus algorithm (Ongaro and Ousterhout, USENIX ATC 2014), and a key-value store.

    follower --timeout--> pre-candidate --wins pre-vote--> candidate --wins election--> leader
        ^---- a leader of this term, or any higher term -------+--------------------------+
        ^---- no contact with a majority -------------------------------------------------+

"The dissertation" is Ongaro, "Consensus: Bridging Theory and Practice" (2014). Differences from the
paper:

- Pre-vote (dissertation, 9.6) prevents a node that was partitioned from deposing the leader.
- A leader without contact with a majority steps down (dissertation, 6.2), so that its clients try
  other nodes.
- The leader sends an entry before it persists it (dissertation, 10.2.1). Persist is a barrier, so
  the write completes before the leader counts any reply.
- A configuration takes effect as soon as it is in the log, and changes one voter at a time
  (dissertation, 4.1). `RaftIdentity` handles members that lose their disk.
- `CommitNotice` announces a commit immediately. A follower commits only as far as its log is known
  to match the leader's.
- With read index (dissertation, 6.4), a read waits for a heartbeat round that *began after it
  arrived*, and for the leader to commit an entry of the current term. With a lease (6.4.1), it does
  not wait for a round.

Start reading at `node`, which holds a node's state and passes each input to one of these modules:

    election         the election timer, candidates and voters
    follower         receiving entries and snapshots
    leader           sending entries and snapshots, and committing
    progress         what the leader knows about each follower
    reads            the leader's queue of linearizable reads, and its lease
    reconfiguration  membership changes and leadership transfer
    identity         detecting that a node has lost its disk

`replicated_service` applies the committed entries to a state machine. Both `kv_store` and the
ZooKeeper-like system are built on it.
"""
