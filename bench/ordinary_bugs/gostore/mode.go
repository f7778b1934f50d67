package main

import (
	"fmt"
	"strings"
)

// A Mode selects the plain server, or any defects and correct variants, separated by commas.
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

// has reports whether other is selected. No name is a part of another.
func (m Mode) has(other Mode) bool {
	return strings.Contains(string(m), string(other))
}

// parseMode reads names that are separated by commas. "d01" stands for the name that begins with it.
func parseMode(text string) (Mode, error) {
	var names []string
	for _, name := range strings.Split(text, ",") {
		mode, found := findMode(name)
		if !found {
			return "", fmt.Errorf("unknown mode %q: see -list", name)
		}
		names = append(names, string(mode))
	}
	return Mode(strings.Join(names, ",")), nil
}

func findMode(name string) (Mode, bool) {
	for _, known := range allModes() {
		number, _, _ := strings.Cut(string(known), "-")
		if name == string(known) || name == number {
			return known, true
		}
	}
	return "", false
}
