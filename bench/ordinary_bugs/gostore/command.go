package main

import (
	"errors"
	"strconv"
	"strings"
	"unicode/utf8"
)

// Replies. One that starts with FAIL promises that the request had no effect
// and never will. After UNKNOWN, it may take effect at any time, or never.
const (
	replyOK           = "OK"
	replyNil          = "NIL"
	replyUnknown      = "UNKNOWN"
	replyBadRequest   = "FAIL bad-request"
	replyUnavailable  = "FAIL unavailable"
	replyNotLeader    = "FAIL not-leader"
	replyBusy         = "FAIL busy"
	replyMismatch     = "FAIL mismatch"
	replyLocked       = "FAIL locked"
	replyNotHolder    = "FAIL not-holder"
	replyInsufficient = "FAIL insufficient-funds"
)

func replyValue(v string) string { return "VALUE " + v }

// A Command is the name of an operation, followed by its arguments.
type Command []string

// syntax lists the commands that clients may send. Each letter of args is one
// argument: w is any word, i an integer, p a positive integer, a an account.
var syntax = map[string]struct {
	args     string
	readOnly bool
}{
	"GET":      {"w", true},
	"SET":      {"ww", false},
	"CAS":      {"www", false},
	"DEL":      {"w", false},
	"SADD":     {"wi", false},
	"SREM":     {"wi", false},
	"SMEMBERS": {"w", true},
	"INCR":     {"wi", false},
	"COUNT":    {"w", true},
	"PUSH":     {"ww", false},
	"POP":      {"w", false},
	"LOCK":     {"ww", false},
	"UNLOCK":   {"wi", false},
	"TRANSFER": {"aap", false},
	"BALANCES": {"", true},
	"STATUS":   {"", true},
}

var errBadRequest = errors.New("bad request")

func parseCommand(line string) (Command, error) {
	c := Command(strings.Fields(line))
	if len(c) == 0 || !utf8.ValidString(line) {
		return nil, errBadRequest
	}
	spec, known := syntax[c[0]]
	if !known || len(c)-1 != len(spec.args) {
		return nil, errBadRequest
	}
	for i, kind := range spec.args {
		if kind == 'w' {
			continue
		}
		v, err := strconv.ParseInt(c[i+1], 10, 64)
		if err != nil || kind == 'p' && v <= 0 || kind == 'a' && (v < 0 || v >= accounts) {
			return nil, errBadRequest
		}
	}
	return c, nil
}

func (c Command) readOnly() bool { return syntax[c[0]].readOnly }

// number returns word i, which parseCommand has checked to be an integer.
func (c Command) number(i int) int64 {
	v, _ := strconv.ParseInt(c[i], 10, 64)
	return v
}

func itoa(v int64) string { return strconv.FormatInt(v, 10) }
