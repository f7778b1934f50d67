package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"
)

// A witness plays one scenario, and returns the harm that clients saw, if any.
type witness func(s *sim) (harm string)

var witnesses = map[Mode]witness{
	CommitWithoutQuorum:  writeToIsolatedLeader,
	HeartbeatOvercommits: heartbeatBeforeRepair,
	ReplyByIndex:         overwrittenProposal,
	SnapshotNeverResent:  lostSnapshot,
	VoteNotSaved:         restartBetweenVotes,
	LongestLogWins:       longStaleLog,
	UnconfirmedRead:      readAtDeposedLeader,
	NewLeaderReadsEarly:  readRightAfterElection,
	FollowerReadsEarly:   readAtLaggingFollower,
	FollowerSyncsLate:    powerFailureAfterWrite,
	SnapshotNotSynced:    powerFailureAfterSnapshot,
	TornTailKept:         restartAfterTornWrite,
	SnapshotMerged:       deleteWhileAway,
	SnapshotOmitsLocks:   lockAcrossSnapshot,
	RetryWithNewID:       lostResult,
	TimeoutIsFailure:     commitAfterTimeout,
	RequestIDsReused:     writeAfterRestart,
	CASNotAtomic:         racingCAS,
	TransferInTwoSteps:   readDuringTransfer,
	UnlockIgnoresToken:   unlockAfterExpiry,
}

// TestWitness plays each scenario with its defect, and on the plain server.
func TestWitness(t *testing.T) {
	for _, mode := range defects {
		mode := mode
		t.Run(string(mode), func(t *testing.T) {
			for seed := int64(1); seed <= 5; seed++ {
				if harm := witnesses[mode](newSim(t, Plain, seed)); harm != "" {
					t.Errorf("seed %d: harm without the defect: %s", seed, harm)
				}
				if harm := witnesses[mode](newSim(t, mode, seed)); harm == "" {
					t.Errorf("seed %d: no harm with the defect", seed)
				} else if seed == 1 {
					t.Log(harm)
				}
			}
		})
	}
}

// wrongRead reports an answer other than want. A refusal is not an answer.
func wrongRead(got, want string) string {
	if got == want || strings.HasPrefix(got, "FAIL") {
		return ""
	}
	return fmt.Sprintf("read %q instead of %q", got, want)
}

// lostAdd reports an acknowledged element that the set "s" lacks.
func lostAdd(s *sim, id, addReply string, element int) string {
	s.t.Helper()
	members := numbers(s, s.call(id, "SMEMBERS s"))
	for _, m := range members {
		if m == element {
			return ""
		}
	}
	if addReply != replyOK {
		return ""
	}
	return fmt.Sprintf("%d was acknowledged, but the set is %v", element, members)
}

func numbers(s *sim, reply string) (list []int) {
	s.t.Helper()
	if json.Unmarshal([]byte(strings.TrimPrefix(reply, "VALUE ")), &list) != nil {
		s.t.Fatalf("got %q, want a list", reply)
	}
	return list
}

func writeToIsolatedLeader(s *sim) string {
	s.lead("n1")
	s.drop = touching("n1")
	reply := s.call("n1", "SADD s 1")
	s.lead("n2")
	return lostAdd(s, "n2", reply, 1)
}

func heartbeatBeforeRepair(s *sim) string {
	s.lead("n1")
	s.drop = touching("n1")
	s.submit("n1", "SET a never-replicated")
	s.lead("n2")
	s.expect("n2", "SET b 1", replyOK)
	s.run(time.Second)
	s.drop = func(m Message) bool { return m.To == "n1" && m.Kind == MsgAppend }
	s.run(2 * heartbeatInterval)
	s.heal()
	s.run(time.Second)
	return wrongRead(s.call("n1", "GET a"), s.call("n2", "GET a"))
}

func overwrittenProposal(s *sim) string {
	s.lead("n1")
	s.drop = touching("n1")
	s.elect("n2")
	reply := s.submit("n1", "SADD s 1")
	s.run(50 * time.Millisecond)
	s.drop = func(m Message) bool { return m.Kind == MsgPropose }
	s.await(reply)
	s.heal()
	return lostAdd(s, "n2", *reply, 1)
}

func lostSnapshot(s *sim) string {
	s.lead("n1")
	s.kill("n3")
	s.fill("n1")
	s.run(time.Second)
	s.start("n3")
	s.run(30 * time.Second)
	if reply := s.call("n3", "GET a"); reply != replyNil {
		return "30 s after its restart, n3 answers " + reply
	}
	return ""
}

func restartBetweenVotes(s *sim) string {
	// n1 and n2 cannot reach each other, and stand in the same term.
	s.drop = func(m Message) bool {
		return !touching("n3")(m) || m.From == "n3" && m.Kind == MsgPreVote
	}
	s.hold = func(m Message) bool { return m.Kind == MsgPreVote }
	s.run(2 * electionTimeout)
	s.hold = func(m Message) bool { return m.Kind == MsgVote && m.From == "n2" }
	s.until("n1 to lead", func() bool { return s.nodes["n1"].role == leader })
	// n3 has voted for n1. It restarts, and then gets the request of n2.
	s.kill("n3")
	s.start("n3")
	s.hold = func(m Message) bool { return m.From == "n1" }
	s.run(50 * time.Millisecond)
	s.hold = nil
	s.run(50 * time.Millisecond)
	s.expect("n1", "SADD s 1", replyOK)
	return lostAdd(s, "n1", s.call("n2", "SADD s 2"), 2)
}

func longStaleLog(s *sim) string {
	s.lead("n1")
	s.drop = touching("n1")
	for i := 0; i < 5; i++ {
		s.submit("n1", "INCR filler 1")
	}
	s.lead("n2")
	reply := s.call("n2", "SADD s 1")
	s.run(3 * time.Second)
	s.kill("n2")
	s.heal()
	s.favorite = "n1" // n1 gets the first chance
	s.run(3 * time.Second)
	s.favorite = ""
	s.run(3 * time.Second)
	return lostAdd(s, "n1", reply, 1)
}

func readAtDeposedLeader(s *sim) string {
	s.lead("n1")
	s.expect("n1", "SET a 1", replyOK)
	s.drop = touching("n1")
	s.lead("n2")
	s.expect("n2", "SET a 2", replyOK)
	return wrongRead(s.call("n1", "GET a"), "VALUE 2")
}

func readRightAfterElection(s *sim) string {
	s.lead("n1")
	s.expect("n1", "SET a 1", replyOK)
	s.expect("n1", "SET a 2", replyOK)
	s.drop = touching("n1") // before the others learn that this is committed
	s.hold = func(m Message) bool { return m.Kind == MsgAppendReply }
	s.elect("n2")
	reply := s.submit("n2", "GET a")
	s.run(50 * time.Millisecond)
	s.hold = nil
	return wrongRead(s.await(reply), "VALUE 2")
}

func readAtLaggingFollower(s *sim) string {
	s.lead("n1")
	s.expect("n1", "SET a 1", replyOK)
	s.run(50 * time.Millisecond)
	s.drop = touching("n3")
	s.expect("n1", "SET a 2", replyOK)
	s.heal()
	return wrongRead(s.call("n3", "GET a"), "VALUE 2")
}

func powerFailureAfterWrite(s *sim) string {
	s.lead("n1")
	reply := s.call("n1", "SADD s 1")
	s.powerFailure()
	s.start("n2", "n3")
	s.lead("n2")
	return lostAdd(s, "n2", reply, 1)
}

func powerFailureAfterSnapshot(s *sim) string {
	s.lead("n1")
	reply := s.call("n1", "SADD s 1")
	s.fill("n1")
	s.powerFailure()
	for _, id := range ids {
		if err := s.tryStart(id); err != nil {
			return fmt.Sprintf("%s no longer starts: %v", id, err)
		}
	}
	s.lead("n1")
	return lostAdd(s, "n1", reply, 1)
}

func restartAfterTornWrite(s *sim) string {
	s.lead("n1")
	s.disks["n2"].crashIn, s.disks["n3"].crashIn = 1, 1
	s.call("n1", "SADD s 1")
	s.disks["n2"].losePower(true)
	s.disks["n3"].losePower(true)
	s.start("n2", "n3")
	s.run(3 * time.Second)
	s.expect("n1", "SADD s 2", replyOK)
	s.kill(ids...)
	s.network = nil
	s.start("n2", "n3")
	s.lead("n2")
	return lostAdd(s, "n2", replyOK, 2)
}

func deleteWhileAway(s *sim) string {
	s.lead("n1")
	s.expect("n1", "SET a 1", replyOK)
	s.expect("n3", "GET a", "VALUE 1")
	s.drop = touching("n3")
	s.expect("n1", "DEL a", replyOK)
	s.fill("n1")
	s.heal()
	s.run(3 * time.Second)
	return wrongRead(s.call("n3", "GET a"), replyNil)
}

func lockAcrossSnapshot(s *sim) string {
	s.lead("n1")
	first := s.call("n1", "LOCK l alice")
	s.fill("n1")
	s.kill(ids...)
	s.start(ids...)
	s.lead("n1")
	if second := s.call("n1", "LOCK l bob"); second == first {
		return "two holders got the same token: " + second
	}
	return ""
}

func lostResult(s *sim) string {
	s.lead("n1")
	s.expect("n1", "PUSH q 1", replyOK)
	s.expect("n1", "PUSH q 2", replyOK)
	s.drop = func(m Message) bool { return m.Kind == MsgResult }
	reply := s.submit("n2", "POP q")
	s.run(100 * time.Millisecond)
	s.heal()
	first, second := s.await(reply), s.call("n2", "POP q")
	if first != "VALUE 1" || second != "VALUE 2" {
		return fmt.Sprintf("pushed 1 and 2, but popped %q and %q", first, second)
	}
	return ""
}

func commitAfterTimeout(s *sim) string {
	s.lead("n1")
	s.hold = func(m Message) bool { return m.Kind == MsgAppendReply }
	reply := s.call("n1", "INCR c 1")
	s.heal()
	s.run(time.Second)
	if count := s.call("n1", "COUNT c"); strings.HasPrefix(reply, "FAIL") && count != "VALUE 0" {
		return fmt.Sprintf("the only increment got %q, but the count is %q", reply, count)
	}
	return ""
}

func writeAfterRestart(s *sim) string {
	s.lead("n1")
	s.expect("n2", "INCR c 1", replyOK)
	s.kill("n2")
	s.start("n2")
	s.expect("n2", "INCR c 1", replyOK)
	return wrongRead(s.call("n1", "COUNT c"), "VALUE 2")
}

func racingCAS(s *sim) string {
	s.lead("n1")
	s.expect("n1", "SET a 0", replyOK)
	first, second := s.submit("n2", "CAS a 0 1"), s.submit("n3", "CAS a 0 2")
	if s.await(first) == replyOK && s.await(second) == replyOK {
		return "two compare-and-sets from the same value succeeded"
	}
	return ""
}

func readDuringTransfer(s *sim) string {
	s.lead("n1")
	s.submit("n2", "TRANSFER 0 1 5")
	for i := 0; i < 10; i++ {
		total := 0
		for _, balance := range numbers(s, s.call("n1", "BALANCES")) {
			total += balance
		}
		if total != accounts*openingBalance {
			return fmt.Sprintf("the total is %d instead of %d", total, accounts*openingBalance)
		}
	}
	return ""
}

func unlockAfterExpiry(s *sim) string {
	s.lead("n1")
	s.expect("n1", "LOCK l alice", "VALUE 1")
	s.run(leaseTime + 200*time.Millisecond)
	s.expect("n1", "LOCK l bob", "VALUE 2")
	s.call("n1", "UNLOCK l 1")
	if s.call("n1", "LOCK l carol") != replyLocked {
		return "carol got the lock while bob held it"
	}
	return ""
}
