package main

// A Mode selects the plain server, one defect or one correct variant.
type Mode string

// Plain is the correct server.
const Plain Mode = "plain"

// The defects. README.md describes them.
const (
	CommitWithoutQuorum  Mode = "d01-commit-without-quorum"
	HeartbeatOvercommits Mode = "d02-heartbeat-overcommits"
	ReplyByIndex         Mode = "d03-reply-by-index"
	SnapshotNeverResent  Mode = "d04-snapshot-never-resent"
	VoteNotSaved         Mode = "d05-vote-not-saved"
	LongestLogWins       Mode = "d06-longest-log-wins"
	UnconfirmedRead      Mode = "d07-unconfirmed-read"
	NewLeaderReadsEarly  Mode = "d08-new-leader-reads-early"
	FollowerReadsEarly   Mode = "d09-follower-reads-early"
	FollowerSyncsLate    Mode = "d10-follower-syncs-late"
	SnapshotNotSynced    Mode = "d11-snapshot-not-synced"
	TornTailKept         Mode = "d12-torn-tail-kept"
	SnapshotMerged       Mode = "d13-snapshot-merged"
	SnapshotOmitsLocks   Mode = "d14-snapshot-omits-locks"
	RetryWithNewID       Mode = "d15-retry-with-new-id"
	TimeoutIsFailure     Mode = "d16-timeout-is-failure"
	RequestIDsReused     Mode = "d17-request-ids-reused"
	CASNotAtomic         Mode = "d18-cas-not-atomic"
	TransferInTwoSteps   Mode = "d19-transfer-in-two-steps"
	UnlockIgnoresToken   Mode = "d20-unlock-ignores-token"
)

// The variants, which are unusual but correct.
const (
	WritesAtLeaderOnly Mode = "v1-writes-at-leader-only"
	PatientElections   Mode = "v2-patient-elections"
	LoadShedding       Mode = "v3-load-shedding"
	BatchedWrites      Mode = "v4-batched-writes"
	TermLimits         Mode = "v5-term-limits"
	DeferredWrites     Mode = "v6-deferred-writes"
)

var defects = []Mode{
	CommitWithoutQuorum, HeartbeatOvercommits, ReplyByIndex, SnapshotNeverResent,
	VoteNotSaved, LongestLogWins,
	UnconfirmedRead, NewLeaderReadsEarly, FollowerReadsEarly,
	FollowerSyncsLate, SnapshotNotSynced, TornTailKept,
	SnapshotMerged, SnapshotOmitsLocks,
	RetryWithNewID, TimeoutIsFailure, RequestIDsReused,
	CASNotAtomic, TransferInTwoSteps, UnlockIgnoresToken,
}

var variants = []Mode{
	WritesAtLeaderOnly, PatientElections, LoadShedding,
	BatchedWrites, TermLimits, DeferredWrites,
}

func allModes() []Mode {
	return append(append([]Mode{Plain}, defects...), variants...)
}

func (m Mode) valid() bool {
	for _, known := range allModes() {
		if m == known {
			return true
		}
	}
	return false
}
