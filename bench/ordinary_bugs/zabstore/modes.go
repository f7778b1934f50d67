package main

// Mode selects the plain server, one defect or one correct variant.
// README.md describes each of them.
type Mode string

const (
	plain Mode = "plain"

	minorityCommit    Mode = "d01-minority-commit"
	noTruncation      Mode = "d02-no-truncation"
	diffSkipsPending  Mode = "d03-diff-skips-pending"
	voteByEpoch       Mode = "d04-vote-by-epoch"
	leaderDropsTail   Mode = "d05-leader-drops-tail"
	unconfirmedRead   Mode = "d06-unconfirmed-read"
	sharedBarrier     Mode = "d07-shared-barrier"
	timerFsync        Mode = "d08-timer-fsync"
	snapshotNoFsync   Mode = "d09-snapshot-no-fsync"
	snapshotLabel     Mode = "d10-snapshot-label"
	snapshotMerge     Mode = "d11-snapshot-merge"
	snapshotOmitsLock Mode = "d12-snapshot-omits-locks"
	resendTwice       Mode = "d13-resend-applied-twice"
	timeoutAsRefusal  Mode = "d14-timeout-as-refusal"
	requestIDReuse    Mode = "d15-request-id-reuse"
	replayUncommitted Mode = "d16-replay-uncommitted"
	syncOnce          Mode = "d17-sync-once"
	earlyCompare      Mode = "d18-early-compare"
	splitTransfer     Mode = "d19-split-transfer"
	releaseAnyToken   Mode = "d20-release-any-token"

	loggedReads    Mode = "v1-logged-reads"
	eagerSnapshots Mode = "v2-eager-snapshots"
	rotatingLeader Mode = "v3-rotating-leader"
	newestFirst    Mode = "v4-newest-first"
	timedBatches   Mode = "v5-timed-batches"
	withheldAnswer Mode = "v6-withheld-answers"
)

var defects = []Mode{
	minorityCommit, noTruncation, diffSkipsPending, voteByEpoch, leaderDropsTail,
	unconfirmedRead, sharedBarrier, timerFsync, snapshotNoFsync, snapshotLabel,
	snapshotMerge, snapshotOmitsLock, resendTwice, timeoutAsRefusal, requestIDReuse,
	replayUncommitted, syncOnce, earlyCompare, splitTransfer, releaseAnyToken,
}

var correctModes = []Mode{
	plain, loggedReads, eagerSnapshots, rotatingLeader, newestFirst, timedBatches, withheldAnswer,
}

func (m Mode) valid() bool {
	for _, list := range [][]Mode{correctModes, defects} {
		for _, known := range list {
			if m == known {
				return true
			}
		}
	}
	return false
}
