// Command porcupine-check checks a history of the checker benchmark with Porcupine.
//
// The exit code is 0 if the history is linearizable, 1 if it is not, and 2 after an error.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"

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

var register = porcupine.Model{
	Init: func() interface{} { return null },
	Step: func(state, input, _ interface{}) (bool, interface{}) {
		step := input.(transition)
		return step.isWrite || state.(int) == step.from, step.to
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

// readHistory omits failed operations, which Weaklink also assumes to imply nothing.
func readHistory(path string) (history []porcupine.Operation) {
	file, err := os.Open(path)
	must(err)
	defer file.Close()
	invokedAt := map[int]int64{}
	lines := bufio.NewScanner(file)
	for lines.Scan() {
		var e event
		must(json.Unmarshal(lines.Bytes(), &e))
		switch e.Type {
		case "invoke":
			invokedAt[e.Process] = e.Time
		case "ok":
			history = append(history, porcupine.Operation{
				ClientId: e.Process, Input: parseTransition(e), Call: invokedAt[e.Process], Return: e.Time,
			})
		}
	}
	must(lines.Err())
	return history
}

func main() {
	if !porcupine.CheckOperations(register, readHistory(os.Args[1])) {
		fmt.Println("invalid")
		os.Exit(1)
	}
	fmt.Println("valid")
}
