"""The rules of Raft, checked at each step of a simulated run.

"The paper" is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm (Extended
Version)" (2014), and "the dissertation" is Ongaro, "Consensus: Bridging Theory and Practice".

Each incarnation of a node has a monitor, which keeps its own record of what the node has received,
sent and synced. A vote, an acknowledgment, a commit or a read is legal only if that record
justifies it. A wrong step is therefore reported even if it does no damage in this run.

The record begins with what was on the node's disk at its start. The monitor reads the node's state
only to learn what the node has decided, such as that an entry is committed. A disk record counts as
synced from its `Persist` effect on, so a message that precedes that effect in the same step must
not rely on it. The monitors of ZooKeeper and CRAQ work in the same way.

    monitor      passes each message and effect to the rules, and checks commits
    disk         what the node has synced, and which writes are legal
    election     terms and votes
    leader       what a leader sends, and what its followers have acknowledged
    follower     acknowledgments and rejections
    enrollment   disk identities
    reads        read indexes and leases
    cluster      the safety properties that concern several nodes
    kv_store     the replies of the key-value store
    cite         the earlier steps that a violation shows in its picture
    meanings     what each code means

These modules use none of the protocol's logic, so that a bug in it cannot hide itself.

The rules, by step, with the section of the paper or the dissertation:

- *Any step.* The term, the vote and the log are synced before a message relies on them, and at the
  end of the step. The node uses the latest configuration in its log. (Figure 2; dissertation, 4.1.)
- *Changing the term.* The term never decreases. A node adopts the later term of a leader or of a
  reply. It starts an election only with a majority of pre-votes, or at its leader's request.
  (Figure 2; dissertation, 9.6 and 3.10.)
- *Voting.* A node votes once per term, and only for a log that is at least as up to date as its
  own. It denies a vote only for a reason. With leases, it waits after a heartbeat or a restart.
  (5.2 and 5.4.1; dissertation, 6.4.1.)
- *Winning.* A majority of the latest configuration has voted in this term. The term has no other
  leader, and the winner has all entries that earlier terms committed. (5.2; figure 3.)
- *Appending.* A leader only appends, and sends only what is in its log. A follower deletes entries
  only from a conflict on, and never committed ones. (5.3; figure 3.)
- *Acknowledging.* The follower has synced the entries, and its log matches the leader's before
  them. It rejects only a mismatch or an old term. A leader counts only the replies of its term.
  (Figure 2.)
- *Committing.* A leader needs a majority, and an entry of its current term. A follower commits only
  what its leader has committed, and only as far as their logs match. (5.3 and 5.4.2.)
- *Applying.* All nodes apply the same entries, and reach the same states. A retried request takes
  effect once. (Figure 3; dissertation, 6.3.)
- *Taking or installing a snapshot.* It ends at a committed entry, and has that entry's
  configuration and the table of completed requests. Later entries stay exactly if the log has that
  entry. (7; figure 13.)
- *Changing members.* One voter changes at a time, after the previous change and an entry of the
  leader's term are committed. Leadership goes only to a node with the whole log. (Dissertation, 4.1
  and 3.10.)
- *Reading.* The leader has committed an entry in its term. It has a lease, or a majority has
  acknowledged a heartbeat that it sent after the read arrived. The answer includes all earlier
  commits. (Dissertation, 6.4.)
- *Starting with an empty disk.* The node votes and acknowledges as its former self only if all
  other nodes confirm that this is its first disk. (Not in the papers.)
"""
