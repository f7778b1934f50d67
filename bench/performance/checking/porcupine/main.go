// Command porcupine-check checks a history of the checker benchmark with Porcupine.
//
// Its arguments are the file and a limit in CPU seconds, at which the kernel kills the process.
// It prints the CPU seconds for reading the file, and those for CheckOperations.
// The exit code is 0 if the history is linearizable, 1 if it is not, and 2 after an error.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"math"
	"os"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/anishathalye/porcupine"
)

// null is the register's initial value. The histories contain no negative values.
const null = -1

type event struct {
	Time    int64
	Process int
	Type    string
	F       string
	Value   json.RawMessage
}

// A transition requires the state `from` unless it is a write, and leads to the state `to`.
type transition struct {
	isWrite  bool
	from, to int
}

// An operation's input is its transition, and its output is whether its outcome is unknown.
// As in Porcupine's own model of etcd, a compare-and-set with an unknown outcome is legal in every
// state, and changes only the state that it expects.
var register = porcupine.Model{
	Init: func() interface{} { return null },
	Step: func(state, input, isUnknown interface{}) (bool, interface{}) {
		step := input.(transition)
		if step.isWrite || state.(int) == step.from {
			return true, step.to
		}
		return isUnknown.(bool), state
	},
	Hash: func(state interface{}) uint64 { return uint64(state.(int)) * 0x9e3779b97f4a7c15 },
}

func must(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
}

func parseTransition(completion event) transition {
	if completion.F == "cas" {
		var pair [2]int
		must(json.Unmarshal(completion.Value, &pair))
		return transition{false, pair[0], pair[1]}
	}
	value := null // Decoding a JSON null leaves it unchanged.
	must(json.Unmarshal(completion.Value, &value))
	return transition{completion.F == "write", value, value}
}

// readHistory omits failed operations and unanswered reads, which Weaklink also assumes to imply
// nothing. An update with an unknown outcome returns after all other operations.
func readHistory(path string) (history []porcupine.Operation) {
	file, err := os.Open(path)
	must(err)
	defer file.Close()
	invokedAt := map[int]int64{}
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		var e event
		must(json.Unmarshal(lines.Bytes(), &e))
		isUnknown := e.Type == "info" && e.F != "read"
		if e.Type == "invoke" {
			invokedAt[e.Process] = e.Time
		} else if e.Type == "ok" || isUnknown {
			op := porcupine.Operation{
				ClientId: e.Process,
				Input:    parseTransition(e),
				Output:   isUnknown,
				Call:     invokedAt[e.Process],
				Return:   e.Time,
			}
			if isUnknown {
				op.Return = math.MaxInt64
			}
			history = append(history, op)
		}
	}
	must(lines.Err())
	return history
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func main() {
	// One register is one partition, so further threads would only add CPU time.
	runtime.GOMAXPROCS(1)
	limit, err := strconv.ParseUint(os.Args[2], 10, 64)
	must(err)
	must(syscall.Setrlimit(syscall.RLIMIT_CPU, &syscall.Rlimit{Cur: limit, Max: limit}))
	startedAt := cpuTime()
	history := readHistory(os.Args[1])
	readAt := cpuTime()
	isLinearizable := porcupine.CheckOperations(register, history)
	fmt.Println((readAt - startedAt).Seconds(), (cpuTime() - readAt).Seconds())
	if !isLinearizable {
		os.Exit(1)
	}
}
