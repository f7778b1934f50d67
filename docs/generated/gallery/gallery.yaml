# The gallery of anomalies. `make gallery` writes its pages and pictures from this file.
# Each family is a page, with its most common kinds first. scripts/draw_gallery.py describes the fields.
families:
  - page: registers
    title: Registers and versions
    introduction: >
      A register holds one value, and a read must return the value that was written last. These
      anomalies violate [linearizability](../../check-a-history.md#linearizability), or a bound on
      staleness.
    examples:
      - kind: real-time-conflict
        title: Stale read
        text: >
          A write finished before the read began, so the write comes first. But the read returned
          the value that this write replaced, so the read comes first too.
        source: {command: run, plan: demo-zookeeper}
      - kind: lost-write
        title: Lost write
        text: >
          A write was acknowledged, and no client replaced its value. After the system had
          recovered, the reads through all nodes returned an older value, so no node has it any more.
        source: {command: check, history: lost-write.jsonl, model: register}
      - kind: lost-update
        title: Lost update
        text: >
          Two updates started from the same value, and both succeeded. Whichever came second should
          have seen the result of the first.
        source: {command: run, plan: recipes/counter, time_limit: 10s, set: [workload.bug=counter-no-version]}
      - kind: failed-write-visible
        title: Failed write that took effect
        text: >
          The system reported that a write failed, which promises that it had no effect. Another
          operation nevertheless saw the value that only this write could have stored.
        source: {command: run, plan: craq-packet, time_limit: 6s, set: [system.bug=cas-no-dedup, &no_invariants driver_options.invariants=false]}
      - kind: unwritten-value
        title: Value that was never written
        text: >
          A read returned a value that no client wrote to its key. Here a client wrote that value to
          another key, so the graph shows that write as the likely source.
        source: {command: check, history: unwritten-value.csv, model: register}
      - kind: future-value
        title: Read from the future
        text: >
          The read finished before the write began, so the read comes first. But it returned the
          value of that write, so the write comes first too.
        source: {command: check, history: future-value.csv, model: register}
      - kind: non-monotonic-read
        title: Read that goes back in time
        text: >
          Stale reads are allowed here, but the reads of one client or node must never go backward.
          The later read returned older data than the earlier one.
        source: {command: run, plan: craq-eventual-steady, time_limit: 15s, seed: 7, set: [system.bug=restart-goes-back, *no_invariants]}
      - kind: too-many-versions-behind
        title: Read that is too many versions behind
        text: >
          The plan allows a read to lag by a limited number of versions. The append had finished
          before the read began, and the description counts the versions between it and the state
          that the read returned.
        source: {command: run, plan: craq-bounded-versions, time_limit: 12s, set: [system.bug=bound-ignored, *no_invariants]}
      - kind: spurious-cas-failure
        title: Compare-and-set that failed without reason
        text: >
          A compare-and-set (`cas`) may fail only if the register differs from the value that it
          expects. The register held that very value from before the `cas` began until after it
          ended.
        source: {command: check, history: spurious-cas-failure.csv, model: cas-register}
      - kind: self-contradiction
        title: Operation that contradicts itself
        text: >
          The compare-and-set failed, but reported that it found the value that it expected. It is
          wrong in any order, so the graph needs no other operation.
        source: {command: check, history: self-contradiction.jsonl, model: cas-register}
      - kind: circular-dependency
        title: Circular dependency
        text: >
          Each compare-and-set succeeded, so it found the value that it expected. Only the other one
          writes that value, so neither can have come first.
        source: {command: check, history: circular-dependency.csv, model: cas-register}
      - kind: version-conflict
        title: Version with two values
        text: >
          A write returns the version that it created, and a read returns a value with its version.
          Here they disagree about the value of one version.
        source: {command: check, history: version-conflict.jsonl, model: versioned-register}
      - kind: wrong-version
        title: Write that reports a wrong version
        text: >
          A compare-and-set names the version that it replaces, and returns the next one. This one
          returned another version, which is wrong whatever came before it.
        source: {command: check, history: wrong-version.jsonl, model: versioned-register}
      - kind: revision-reused
        title: Revision with two values
        text: >
          A revision numbers one change to the store, so it determines the value of each key. Two
          operations report different values for the same key and revision.
        source: {command: check, history: revision-reused.jsonl, model: revisions}
      - kind: not-linearizable
        title: Any other impossible result
        text: >
          No more specific kind applies, but no order of the operations gives the result in red.
          Here the only increment of a counter that starts at 0 returned more than it added.
        source: {command: check, history: not-linearizable.csv, model: counter}

  - page: collections
    title: Sets, queues, counters and replicas
    introduction: >
      These objects accumulate their updates, so a later read shows whether an update was lost or
      repeated. Two plots compare the replicas at the end of a run.
    examples:
      - kind: replica-elements
        title: Elements that each replica lacks
        text: >
          Each row is a replica, and each line is an element, placed at the time at which its
          addition was acknowledged. The red ones are missing from that replica's final read, so
          look for the fault just after them.
        source: {command: run, plan: craq-restart, time_limit: 10s, set: [workload=set-full, system.bug=ack-before-fsync, *no_invariants]}
      - kind: element-lost
        title: Lost element
        text: >
          The addition of an element was acknowledged before the read began. Nothing removed the
          element, but the read lacks it.
        source: {command: run, plan: craq-restart, time_limit: 10s, set: [workload=set-full, system.bug=ack-before-fsync, *no_invariants]}
      - kind: element-stale
        title: Element that appears late
        text: >
          The addition of an element was acknowledged before the read began, but the read lacks it.
          Later reads have the element, so it was delayed and not lost.
        source: {command: run, plan: craq-slow-replica, time_limit: 6s, set: [workload=set-full, system.bug=clean-without-query, *no_invariants]}
      - kind: element-missing-on-node
        title: Element that one node lacks
        text: >
          The final reads ask each node for its own copy of the set. One node lacks an acknowledged
          element that another node has.
        source: {command: check, history: element-missing-on-node.jsonl, model: lost-writes}
      - kind: element-resurrected
        title: Element that comes back
        text: >
          The removal of an element was acknowledged, and no client added it again. A node's final
          read still has it, for example because the node lost the record of the removal in a crash.
        source: {command: check, history: element-resurrected.jsonl, model: lost-writes}
      - kind: replica-states
        title: Replicas that end with different data
        text: >
          The lanes show what happened to each node. The table has the keys on which the replicas
          still disagree after all faults have ended, where a value is red unless most of them have it.
        source: {command: run, plan: craq-restart, time_limit: 6s, set: [system.bug=ack-before-fsync, *no_invariants]}
      - kind: element-duplicated
        title: Duplicated element
        text: >
          A client added the element once, but a read returned it more than once. This usually means
          that the system executed a retried request again.
        source: {command: run, plan: raft-kv, time_limit: 6s, set: [system.bug=append-twice, *no_invariants]}
      - kind: element-unexpected
        title: Unexpected element
        text: >
          A set or a queue returned an element that no successful or pending operation accounts for.
          Here a client repeated its request after a timeout, and so created a second item.
        source: {command: run, plan: recipes/queue, seed: 1, time_limit: 16s, set: [workload.bug=queue-puts-again]}
      - kind: divergent-reads
        title: Reads that diverge
        text: >
          The list only grows, so one of any two reads must be a prefix of the other. These two
          differ at the same position, so neither can have come first.
        source: {command: check, history: divergent-reads.csv, model: append-list}
      - kind: duplicate-delivery
        title: Item delivered twice
        text: >
          Two clients took the same item from a queue. Whichever came first removed the item, so the
          other cannot have found it.
        source: {command: run, plan: recipes/queue, time_limit: 6s, set: [workload.bug=queue-blind-delete]}
      - kind: delivery-after-ack
        title: Message delivered after its acknowledgment
        text: >
          The server confirmed a consumer's acknowledgment, which removes the message. A request
          that began later nevertheless received it.
        source: {command: check, history: delivery-after-ack.csv, model: 'acked-queue:{"confirmed_acks":true}'}
      - kind: out-of-order-delivery
        title: Items delivered out of order
        text: >
          One enqueue finished before the other began, so its item is ahead in the queue. But the
          later item was dequeued first.
        source: {command: check, history: out-of-order-delivery.csv, model: fifo-queue}
      - kind: false-empty
        title: Queue that is falsely empty
        text: >
          A dequeue found the queue empty. But an item had been enqueued before it began, and no
          other dequeue can have removed it by then.
        source: {command: check, history: false-empty.csv, model: fifo-queue}
      - kind: duplicate-result
        title: Result returned twice
        text: >
          Each increment of a counter, like each request for a unique ID, must return a new value.
          These two operations returned the same one.
        source: {command: run, plan: raft-kv, time_limit: 12s, set: [system.bug=count-at-once, *no_invariants]}
      - kind: counter-too-low
        title: Counter that is too low
        text: >
          The increments that finished before the read began give a lower bound. The read returned
          less, so it missed at least one of them.
        source: {command: run, plan: craq-slow-replica, time_limit: 6s, set: ["workload=jepsen:counter", system.bug=clean-without-query, *no_invariants]}
      - kind: counter-too-high
        title: Counter that is too high
        text: >
          The counter is higher than its increments allow, even if all those with an unknown outcome
          took effect. Here a client repeated an increment after a timeout, so one value was
          skipped.
        source: {command: run, plan: recipes/counter, seed: 1, time_limit: 16s, set: [workload.bug=counter-again]}
      - kind: counter-decreased
        title: Counter that decreased
        text: >
          This counter is only ever incremented. The later operation nevertheless found a lower
          value than the earlier one had left.
        source: {command: check, history: counter-decreased.jsonl, model: zookeeper-counter}
      - kind: counter-unexplained
        title: Counter with an unexplained change
        text: >
          The counter rose by more than the adds between the two reads. An earlier add without an
          answer may have taken effect late, but its amount does not fit, so one add counted twice.
        source: {command: check, history: counter-unexplained.jsonl, model: increments}
      - kind: wrong-final-sum
        title: Wrong final sum
        text: >
          An eventually consistent counter may lag, but its final read must equal the sum of the
          additions. The description gives the possible sums, and the read in red is none of them.
        source: {command: check, history: wrong-final-sum.jsonl, model: g-counter}

  - page: transactions
    title: Transactions
    introduction: >
      Each row of these graphs is a transaction, with its reads and writes of the keys that matter.
      An arrow joins the two that force an order, and has the number of the sentence that explains it. [Isolation
      levels](../../transactions.md#levels) says which level forbids which anomaly.
    examples:
      - kind: transaction-anomaly/lost-update
        title: Lost update
        text: >
          Two transactions changed the same key, so one of them wrote second. That one read the key
          without the other's write, so it also comes first.
        source: {command: run, plan: raft-txn, time_limit: 3s, set: [system.bug=txn-reads-first, *no_invariants]}
      - kind: transaction-anomaly/G2-item
        title: Write skew
        text: >
          Each transaction read a key without the write of the other. Each must therefore come
          before the other.
        source: {command: run, plan: recipes/list-append, time_limit: 6s, set: [workload.bug=append-reads-unchecked]}
      - kind: transaction-anomaly/G-single
        title: Read skew
        text: >
          Follow the arrows from the write that a transaction missed: they lead back to that
          transaction, so the write came first. The one red arrow says that the transaction
          nevertheless did not see it.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/stale-read
        title: Stale read
        text: >
          One transaction finished before the other began, so strict serializability puts it first.
          The later one did not see its write.
        source: {command: run, plan: raft-txn, time_limit: 3s, set: [system.bug=txn-reads-first, *no_invariants]}
      - kind: transaction-anomaly/own-write-missed
        title: Client that misses its own write
        text: >
          The same client ran both transactions, one after the other. The second did not see what
          the first had written.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [system.bug=txn-reads-first, *no_invariants]}
      - kind: transaction-anomaly/long-fork
        title: Long fork
        text: >
          Two transactions wrote different keys. One reader saw only the first write and another
          only the second, so they disagree about which came first.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [system.bug=txn-reads-apart, *no_invariants]}
      - kind: transaction-anomaly/G-nonadjacent
        title: Inconsistent snapshots
        text: >
          Each red arrow is a read that missed a write, and each other arrow is an order that the
          transactions did observe. Together they form a cycle, so the reads cannot all be snapshots
          of one sequence of states.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/non-monotonic-view
        title: Non-monotonic view
        text: >
          A transaction saw one write of another transaction, which had therefore committed. A later
          read of the same transaction missed another of its writes.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/lost-write
        title: Lost write
        text: >
          A transaction committed an append, and later appends to the same key followed it. A read
          shows the later append without the earlier one, so the marked transaction's has disappeared.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/G1a
        title: Aborted read
        text: >
          The system reported that a transaction failed, so none of its writes may be visible.
          Another transaction read one of them.
        source: {command: run, plan: shard-txn, time_limit: 6s, set: [system.bug=abort-forgotten, *no_invariants]}
      - kind: transaction-anomaly/G1b
        title: Intermediate read
        text: >
          A transaction wrote a key twice, and only its last write may be visible to others. The
          reader saw the state between the two writes.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [system.bug=txn-half-applied, *no_invariants]}
      - kind: transaction-anomaly/G1c
        title: Circular information flow
        text: >
          Each arrow says that the next transaction read or overwrote a write of the previous one.
          The arrows form a cycle, so a transaction depends on its own result.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/G0
        title: Write cycle
        text: >
          A read of a list shows the order of the appends to it. One key puts the first transaction
          before the second, and the other key puts it after.
        source: {command: check, history: G0.jsonl, model: list-append}
      - kind: transaction-anomaly/incompatible-order
        title: Incompatible orders
        text: >
          Lists only grow, so one of any two reads of a key must be a prefix of the other. The
          highlighted elements differ at the same position.
        source: {command: run, plan: craq-txn, time_limit: 6s, set: [system.bug=torn-multi-key, *no_invariants]}
      - kind: transaction-anomaly/internal
        title: Internal inconsistency
        text: >
          A transaction must see its own writes. This one wrote a key, and then read it without that
          write.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [system.bug=txn-half-applied, *no_invariants]}
      - kind: transaction-anomaly/unrepeatable
        title: Non-repeatable read
        text: >
          A transaction read one key twice, and did not write it in between. The two reads differ,
          so they did not come from one snapshot.
        source: {command: check, history: unrepeatable.jsonl, model: list-append}
      - kind: transaction-anomaly/missed-delete
        title: Missed delete
        text: >
          A transaction deleted a key, and then still found another transaction's value in it.
          Even if the delete found nothing, the two steps did not see one snapshot.
        source: {command: check, history: missed-delete.jsonl, model: rw-register}
      - kind: transaction-anomaly/duplicate-elements
        title: Duplicate append
        text: >
          Each element is appended only once. A read returned the highlighted element twice, so the
          system executed the append again.
        source: {command: run, plan: craq-packet, time_limit: 6s, set: [workload=append, system.bug=no-dedup, *no_invariants]}
      - kind: transaction-anomaly/future-read
        title: Read of a later write
        text: >
          A transaction read an element, and appended that element only afterward. Here the system
          executed the transaction twice, and returned the reads of the second execution.
        source: {command: run, plan: craq-packet, time_limit: 6s, set: [workload=append, system.bug=no-dedup, *no_invariants]}
      - kind: transaction-anomaly/partial-append
        title: Partial append
        text: >
          A transaction appended two elements to one list. The reader saw the second without the
          first.
        source: {command: check, history: partial-append.jsonl, model: list-append}
      - kind: transaction-anomaly/phantom
        title: Garbage read
        text: >
          The read returned the highlighted element, which no transaction appended to that key. It
          is wrong in any order, so there is no cycle.
        source: {command: check, history: phantom.jsonl, model: list-append}

  - page: locks
    title: Locks and other recipes
    introduction: >
      A *recipe* builds a lock, an election, a barrier or a configuration from ZooKeeper's
      operations. A *zxid*, such as 1:35, is a position in the servers' log, and a *fencing token*
      is a number that increases with each holder of a lock.
    examples:
      - kind: stale-holder-write
        title: Write by a former lock holder
        text: >
          The first client lost the lock while it was paused, and the second client then acquired
          it. The first client's write belongs before that acquisition, but the servers accepted it
          afterward.
        source: {command: run, plan: recipes/lock-no-fencing}
      - kind: two-lock-holders
        title: Two lock holders
        text: >
          A client may acquire the lock only after the previous holder has released it. Here the
          second acquisition came before that release.
        source: {command: run, plan: recipes/lock-scalable, time_limit: 8s, set: [system.bug=sequence-reuse, *no_invariants]}
      - kind: partial-update-visible
        title: Partial update under a lock
        text: >
          A holder crashed in the middle of an update of several znodes, and the lock was released.
          The next holder read some values of that update, and some older ones.
        source: {command: run, plan: recipes/lock-no-atomicity}
      - kind: token-not-increasing
        title: Fencing token that decreased
        text: >
          The first acquisition finished before the second began. The second got a lower token, so a
          store that checks tokens would take it for the older one.
        source: {command: check, history: token-not-increasing.csv, model: 'lock:{"fencing":true}'}
      - kind: token-reused
        title: Fencing token issued twice
        text: >
          Two acquisitions returned the same token. A store that checks tokens cannot tell the
          former holder from the current one.
        source: {command: check, history: token-reused.jsonl, model: zookeeper-lock}
      - kind: two-leaders
        title: Two leaders
        text: >
          A client may become the leader only after the previous leader has resigned or lost its
          session. Here the second election came before that.
        source: {command: run, plan: recipes/election, seed: 1, time_limit: 16s, set: [workload.bug=leader-by-name]}
      - kind: older-leader-elected
        title: Older leader after a newer one
        text: >
          Candidates must lead in the order of their tokens. The client with the lower token was
          elected after the one with the higher token.
        source: {command: run, plan: recipes/election, time_limit: 16s, set: [workload.bug=leader-by-name]}
      - kind: leader-outlived-session
        title: Leader that outlived its session
        text: >
          Leadership ends with the session in which a client was elected. This client opened a new
          session, and kept writing with its old token.
        source: {command: run, plan: recipes/election, time_limit: 24s, set: [workload.bug=leader-does-not-stop]}
      - kind: config-mixed
        title: Mixed configuration
        text: >
          One read returned parts of two configurations. The new part puts the read after the
          update, and the old part puts it before.
        source: {command: run, plan: recipes/config-without-watch, time_limit: 10s}
      - kind: config-not-ready
        title: Configuration that was not ready
        text: >
          A reader may use a configuration only after its writer has completed it. This read
          returned parts that had not been written yet.
        source: {command: run, plan: recipes/config, time_limit: 6s, set: [workload.bug=ready-too-early]}
      - kind: barrier-entered-early
        title: Barrier passed early
        text: >
          No client may pass the barrier until all have reached it. One client's `enter` completed
          before another client had entered.
        source: {command: run, plan: recipes/barrier, time_limit: 6s, set: [workload.bug=barrier-begins-alone]}
      - kind: barrier-left-early
        title: Barrier left early
        text: >
          No client may leave a round until all have finished their work. One client's `leave` took
          effect while another was still in the round.
        source: {command: run, plan: recipes/barrier, time_limit: 6s, set: [workload.bug=barrier-leaves-at-once]}
      - kind: barrier-rounds-overlap
        title: Overlapping barrier rounds
        text: >
          The first number in each operation is its round. A client began the next round while
          another was still working in the previous one.
        source: {command: check, history: barrier-rounds-overlap.jsonl, model: 'zookeeper-barrier:2'}
      - kind: no-progress
        title: No progress
        text: >
          The operation in red waited for longer than the limit, although no fault was active. No
          order is violated: all participants had arrived at the barrier, but none was let through.
        source: {command: run, plan: recipes/barrier, time_limit: 15s, set: [workload.bug=barrier-counts-once]}
      - kind: herd-effect
        title: Herd effect
        text: >
          A scalable lock wakes each waiting client once. The graph shows the acquisition that was
          woken most often, and the description counts all wake-ups.
        source: {command: run, plan: recipes/lock-scalable, time_limit: 6s, set: [workload.bug=watch-lowest]}

  - page: zookeeper
    title: ZooKeeper's guarantees
    introduction: >
      ZooKeeper allows stale reads, but orders all writes, and the requests of each session. Every
      reply carries a *zxid*, such as 1:35: the epoch and the position in the servers' log from
      which it was answered. A *znode* is an entry in the data tree, and a *watch* asks for one
      notification when a znode changes.
    examples:
      - kind: own-write-missed
        title: Session that misses its own write
        text: >
          The session sent the write first, so its read must see that write. The read was answered
          from an earlier zxid.
        source: {command: run, plan: zookeeper-pipeline, time_limit: 8s, set: [system.bug=read-passes-own-write, *no_invariants]}
      - kind: stale-read-after-sync
        title: Stale read after a sync
        text: >
          The write finished before the `sync` began, and the session sent its read after the
          `sync`. The read must therefore see the write, but was answered from an earlier zxid.
        source: {command: run, plan: zookeeper-moves, seed: 1, time_limit: 12s, set: [system.bug=sync-local, *no_invariants]}
      - kind: stale-sync
        title: Stale sync
        text: >
          A `sync` must bring its server up to date with every write that has been acknowledged.
          This one returned a zxid before that of such a write.
        source: {command: run, plan: zookeeper-moves, seed: 1, time_limit: 12s, set: [system.bug=sync-local, *no_invariants]}
      - kind: non-monotonic-after-move
        title: Older state after a move
        text: >
          A session moved to another server, which must be at least as up to date as the previous
          one. The later request was answered from an earlier zxid.
        source: {command: run, plan: docs/examples/lagging-server.yaml, set: [system.bug=session-moves-back, *no_invariants]}
      - kind: non-monotonic-sync
        title: Sync that goes back in time
        text: >
          The zxids of a session's replies must never decrease. The `sync` returned an earlier zxid
          than the request before it.
        source: {command: check, history: non-monotonic-sync.jsonl, model: zookeeper}
      - kind: state-older-than-session
        title: State older than the session
        text: >
          Opening a session is itself an entry in the log. This request was answered from a zxid
          before that entry, at which its session did not exist.
        source: {command: run, plan: zookeeper-moves, time_limit: 20s, seed: 20, set: [system.bug=zxid-reuse, *no_invariants]}
      - kind: acknowledged-write-lost
        title: Lost write
        text: >
          The write was acknowledged with a zxid. The servers' final log does not have its effect
          there, as the box with that entry shows.
        source: {command: run, plan: zookeeper-snapshots, time_limit: 6s, set: [system.bug=snapshot-drops-answers, *no_invariants]}
      - kind: reply-differs-from-log
        title: Reply that differs from the log
        text: >
          Replaying the log up to a reply's zxid gives the only correct reply. The description says
          how the reply in red differs from it.
        source: {command: run, plan: zookeeper-snapshots, time_limit: 6s, set: [system.bug=snapshot-drops-answers, *no_invariants]}
      - kind: uncommitted-read
        title: Read of uncommitted data
        text: >
          The read was answered from a zxid that is not in the final log. Its server exposed a write
          that was discarded when the leader changed.
        source: {command: check, history: uncommitted-read, model: zookeeper}
      - kind: writes-reordered
        title: Writes out of order
        text: >
          One write finished before the other began, so it must come first in the log. The zxids
          give the opposite order.
        source: {command: run, plan: zookeeper-moves, time_limit: 20s, set: [system.bug=zxid-reuse, *no_invariants]}
      - kind: session-writes-reordered
        title: Write out of its session order
        text: >
          A write must take effect after all earlier requests of its session, even if they overlap.
          The zxids say that this one did not.
        source: {command: run, plan: zookeeper-guarantee, time_limit: 6s, set: [system.bug=zxid-reuse, system.snapshot_every=0, *no_invariants]}
      - kind: session-write-skipped
        title: Skipped write of a session
        text: >
          A session sent two writes, one after the other. The second is in the log, but the first is
          not.
        source: {command: run, plan: zookeeper-pipeline, time_limit: 6s, set: [system.bug=lost-pipelined-write, *no_invariants]}
      - kind: multi-not-atomic
        title: Transaction that is not atomic
        text: >
          A `multi` must apply all its operations at one zxid, or none of them. The reply in red
          differs from the state that an atomic `multi` would have left.
        source: {command: run, plan: zookeeper-multi, time_limit: 6s, set: [system.bug=partial-multi, *no_invariants]}
      - kind: no-valid-order
        title: No valid order
        text: >
          This history has no zxids, so the checker searches for an order that respects each
          client's own sequence. A client that has seen the second write cannot see the first one
          again.
        source: {command: check, history: no-valid-order.jsonl, model: zookeeper}
      - kind: watch-event-late
        title: Late notification
        text: >
          A session that watches a znode must be notified before it can see the change. The reply in
          red already reflects the change, and the notification arrived after it.
        source: {command: run, plan: zookeeper-watches, time_limit: 6s, set: [system.bug=watch-after-reply, *no_invariants]}
      - kind: watch-event-lost
        title: Lost notification
        text: >
          A session set a watch, and the znode then changed. The session later got a reply from
          after the change, but was never notified.
        source: {command: run, plan: zookeeper-watches, time_limit: 20s, set: [system.bug=watch-lost-on-move, *no_invariants]}
      - kind: watch-event-duplicated
        title: Repeated notification
        text: >
          A watch fires only once. The session set one watch, but received a second notification.
        source: {command: run, plan: zookeeper-watches, time_limit: 6s, set: [system.bug=watch-twice, *no_invariants]}
      - kind: watch-event-wrong
        title: Wrong notification
        text: >
          A notification names the kind of change and its zxid. The write at that zxid made another
          kind of change.
        source: {command: run, plan: zookeeper-watches, time_limit: 6s, set: [system.bug=watch-wrong-event, *no_invariants]}
      - kind: watch-event-without-change
        title: Notification without a change
        text: >
          The session was notified of a change at some zxid. The log has no such change there.
        source: {command: run, plan: zookeeper-multi, time_limit: 6s, set: [system.bug=partial-multi, *no_invariants]}
      - kind: watch-events-reordered
        title: Notifications out of order
        text: >
          A session must be notified of changes in the order of their zxids. The notification of the
          later change arrived first.
        source: {command: check, history: watch-events-reordered, model: zookeeper}
      - kind: watch-event-unrequested
        title: Notification without a watch
        text: >
          The znode did change. But the session that was notified had not set a watch on it.
        source: {command: check, history: watch-event-unrequested, model: zookeeper}
      - kind: watch-event-after-session-end
        title: Notification after the end of a session
        text: >
          A session's watches end with it. This notification reports a change whose zxid is after
          the session was closed.
        source: {command: check, history: watch-event-after-session-end, model: zookeeper}
      - kind: session-expired-early
        title: Session that expired early
        text: >
          The first request shows that the session was still in contact with the servers. The
          second, from another client, saw a state in which the session had expired, before its
          timeout could have passed.
        source: {command: run, plan: zookeeper-sessions, time_limit: 6s, set: [system.bug=expires-early, *no_invariants]}
      - kind: request-after-session-end
        title: Request after the end of a session
        text: >
          The log closes the session at one zxid. A write of that session nevertheless took effect
          at a later one.
        source: {command: check, history: request-after-session-end, model: zookeeper}
      - kind: ephemeral-outlived-session
        title: Ephemeral znode that outlived its session
        text: >
          An ephemeral znode must disappear when its session ends. The reply in red is from a later
          zxid, and still shows the znode.
        source: {command: run, plan: zookeeper-sessions, time_limit: 6s, set: [system.bug=ephemeral-leak, *no_invariants]}
      - kind: sequence-number-reused
        title: Sequence number used twice
        text: >
          A sequential znode gets a number that its parent has never given out. Two creations
          returned the same number.
        source: {command: run, plan: zookeeper-guarantee, time_limit: 6s, set: [system.bug=sequence-reuse, *no_invariants]}
      - kind: sequence-number-wrong
        title: Wrong sequence number
        text: >
          A sequential znode gets the count of the siblings that were created before it. The
          creation in red returned another number.
        source: {command: run, plan: zookeeper-guarantee, time_limit: 6s, set: [system.bug=sequence-reuse, *no_invariants]}
      - kind: zxid-reused
        title: Two writes with one zxid
        text: >
          Each write has its own position in the log. These two were acknowledged with the same
          zxid.
        source: {command: check, history: zxid-reused.jsonl, model: zookeeper}
      - kind: logs-diverged
        title: Logs that diverged
        text: >
          All servers must commit the same entry at each position. The boxes show two servers'
          entries for one position, and the timeline shows the request behind them.
        source: {command: run, plan: zookeeper-snapshots, time_limit: 6s, set: [system.bug=snapshot-drops-owners, *no_invariants]}
      - kind: log-epoch-decreased
        title: Log that returns to an earlier epoch
        text: >
          The first part of a zxid is the epoch of the leader that wrote it. The log has an entry of
          an earlier leader after one of a later leader.
        source: {command: check, history: log-epoch-decreased, model: zookeeper}
      - kind: log-zxid-reused
        title: Two log entries with one zxid
        text: >
          The zxids must increase along the log. The boxes show two consecutive entries with the
          same zxid.
        source: {command: check, history: log-zxid-reused, model: zookeeper}

  - page: workloads
    title: Jepsen's and Maelstrom's workloads
    introduction: >
      Each of [these workloads](../../workloads.md#jepsens-workloads) has a checker of its own, which
      looks for a few specific anomalies.
    examples:
      - kind: bank-wrong-total
        title: Wrong total in a bank
        text: >
          Transfers only move money between accounts, so every read must find the same total. The
          read in red found another total, and the transfers next to it are those whose amount
          equals the difference.
        source: {command: run, plan: raft-bank, time_limit: 4s, set: [system.bug=txn-half-applied, *no_invariants]}
      - kind: bank-unexplained-balance
        title: Lost transfer
        text: >
          Both reads found the right total. But a transfer succeeded between them, and the read in
          red does not reflect it.
        source: {command: check, history: bank-unexplained-balance.jsonl, model: transfers}
      - kind: long-fork
        title: Long fork
        text: >
          Two clients wrote different keys. One reader saw only the first write and another only the
          second, so they disagree about which came first.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [workload=long-fork, system.bug=txn-reads-apart, *no_invariants]}
      - kind: write-skew
        title: Write skew
        text: >
          Each transaction inserts a row only if it finds none for the key. Both succeeded, so each
          came before the other's insert.
        source: {command: run, plan: raft-txn, time_limit: 6s, set: [workload=adya, system.bug=txn-reads-first, *no_invariants]}
      - kind: earlier-write-missing
        title: Later write without the earlier one
        text: >
          The first write finished before the second began. The read saw the second, so it comes
          after both, but it lacks the first.
        source: {command: run, plan: raft-causal-reverse, time_limit: 6s, set: [system.bug=txn-reads-apart, *no_invariants]}
      - kind: causal-wrong-value
        title: Wrong value in a causal sequence
        text: >
          One client writes and reads a key in turn, so each read must return its latest write. The
          read in red returned another value.
        source: {command: run, plan: craq-slow-replica, time_limit: 6s, set: [workload=causal, system.bug=clean-without-query, *no_invariants]}
      - kind: causal-wrong-link
        title: Wrong link in a causal sequence
        text: >
          Each operation reports its position, and links to that of the operation before it. The
          operation in red links to another position.
        source: {command: check, history: causal-wrong-link.jsonl, model: causal}
      - kind: kafka-anomaly
        title: Anomaly in a log of messages
        text: >
          The red label is Jepsen's name for the anomaly. Here two sends to one log got the same
          offset.
        source: {command: run, plan: raft-kafka, time_limit: 4s, set: [system.bug=txn-reads-first, *no_invariants]}
      - kind: bank-negative-balance
        title: Negative balance
        text: >
          A transfer must fail if the account has too little money. The read in red found a balance
          below zero.
        source: {command: check, history: bank-negative-balance.jsonl, model: bank}
      - kind: bank-missing-balance
        title: Missing balance
        text: >
          Every account always has a balance. The read in red returned none for one account.
        source: {command: check, history: bank-missing-balance.jsonl, model: bank}
      - kind: bank-unknown-account
        title: Unknown account
        text: >
          The accounts are fixed when the test begins. The read in red returned an additional one.
        source: {command: check, history: bank-unknown-account.jsonl, model: bank}
      - kind: wrong-echo
        title: Wrong echo
        text: >
          An echo server must return what the client sent. The description gives both texts.
        source: {command: check, history: wrong-echo.csv, model: echo}
      - kind: malformed-response
        title: Malformed response
        text: >
          A node's response did not follow Maelstrom's protocol, so the outcome of the operation is
          unknown. The description says what was wrong with it.
        source: {command: check, history: malformed-response.jsonl, model: answers}

# The pictures of other pages, which show the same commands.
illustrations:
  - path: docs/images/guided-tour/raft-stale-leader.svg
    kind: real-time-conflict
    source: {command: run, plan: docs/examples/leader.yaml, set: [system.bug=reads-without-round]}
  - path: docs/images/guided-tour/chain-early-ack.svg
    kind: real-time-conflict
    source: {command: run, plan: demo-craq, set: [system.apportioned=false, system.bug=ack-early, *no_invariants]}
  - path: docs/images/guided-tour/craq-dirty-read.svg
    kind: real-time-conflict
    source: {command: run, plan: demo-craq, set: [system.bug=clean-without-query, *no_invariants]}
  - path: docs/images/guided-tour/craq-new-tail.svg
    kind: real-time-conflict
    source: {command: run, plan: craq-kill-tail, set: [system.bug=promote-keeps-dirty, *no_invariants]}
  - path: docs/images/guided-tour/split-brain.svg
    kind: real-time-conflict
    source: {command: run, plan: toy-split-brain}
  - path: docs/images/guided-tour/craq-old-tail.svg
    kind: real-time-conflict
    source: {command: run, plan: demo-craq, set: [system.bug=no-lease, *no_invariants]}
  - path: docs/images/quorum-stale-read.svg
    kind: real-time-conflict
    # One key and the faults of a live run of docs/examples/quorum/store.yaml.
    source: {command: check, history: quorum-isolated.jsonl, model: register}
  - path: docs/images/transaction-graph.svg
    kind: transaction-anomaly/lost-update
    source: {command: check, history: transactions.jsonl, model: 'list-append:snapshot-isolation'}

# These findings blame no operation, so they have no graph. Nor do those with a `remedy`, which
# never show a violation.
codes_without_graph:
  - expected-violation-missing
  - custom
  - cluster-stalled
  - member-not-back
  - latency-too-high
  - throughput-too-low
  - outage-too-long
  - limit-not-measured
  - service-stopped
  - node-stopped-serving
  - key-unavailable
  - success-rate-collapsed
  - node-unhealthy
  - write-without-effect
  - client-stuck
  - request-hung
  - baseline-failed
  - recovered-late
  - recovery-not-observed
  - outage-after-corruption
  - replicas-diverged
  - state-differs
  - forbidden-log-line
  - assertion-failed
  - unreachable-reached
  - success-rate-too-low
  - etcd-guarantee-violated
  - lock-abandoned
  - wrong-message-count
