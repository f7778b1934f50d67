# The server is the same in all cases. Each bug changes one line in a copy of a library.
programs: [go]
go_packages: [github.com/hashicorp/raft, github.com/hashicorp/raft-boltdb]
build: [go, build, -trimpath, -o, raftkv, .]
broken:
  # A voter compares the wrong term, and so elects a candidate that lacks committed entries.
  d1-vote-for-shorter-log:
    plan: set
    edit:
      file: github.com/hashicorp/raft/raft.go
      old: lastTerm == req.LastLogTerm && lastIdx
      new: lastTerm == req.Term && lastIdx
  # The size of a quorum is used as an index, so that one copy of three commits an entry.
  d2-commit-on-one-copy:
    plan: register
    edit:
      file: github.com/hashicorp/raft/commitment.go
      old: matched[(len(matched)-1)/2]
      new: matched[len(matched)/2+1]
  # A follower keeps and applies the uncommitted entries of an earlier leader.
  d3-conflicting-entries-kept:
    plan: set
    edit:
      file: github.com/hashicorp/raft/raft.go
      old: entry.Term != storeEntry.Term
      new: entry.Term < storeEntry.Term
  # An option is inverted, so that the log and the votes are never synced.
  d4-log-not-synced:
    plan: register
    edit:
      file: github.com/hashicorp/raft-boltdb/bolt_store.go
      old: handle.NoSync = options.NoSync
      new: handle.NoSync = !options.NoSync
  # A follower that has received a snapshot never applies the entry after it.
  d5-entry-after-snapshot-skipped:
    plan: set
    edit:
      file: github.com/hashicorp/raft/raft.go
      old: r.setLastApplied(req.LastLogIndex)
      new: r.setLastApplied(req.LastLogIndex + 1)
correct:
  plain-register: {plan: register}
  plain-set: {plan: set}
