package main

import (
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// Server owns a Node: it runs the event loop, and serves clients over HTTP.
type Server struct {
	node   *Node
	events chan func()
	status atomic.Value
}

func newServer(node *Node) *Server {
	s := &Server{node: node, events: make(chan func(), 1024)}
	s.status.Store(node.Status())
	return s
}

// run handles events in batches, each of which shares one fsync.
func (s *Server) run() {
	ticker := time.NewTicker(tickInterval)
	for {
		tick := false
		select {
		case event := <-s.events:
			event()
		case <-ticker.C:
			tick = true
		}
		for i := len(s.events); i > 0; i-- {
			(<-s.events)()
		}
		if tick {
			s.node.Tick()
		}
		s.node.Flush()
		s.status.Store(s.node.Status())
	}
}

func (s *Server) deliver(m Message) { s.events <- func() { s.node.Step(m) } }

var routes = map[string]opKind{
	"GET kv/*":              opRead,
	"PUT kv/*":              opWrite,
	"DELETE kv/*":           opDelete,
	"POST kv/*/cas":         opCAS,
	"GET sets/*":            opElements,
	"POST sets/*":           opSetAdd,
	"GET counters/*":        opCount,
	"POST counters/*":       opIncrement,
	"POST queues/*":         opEnqueue,
	"POST queues/*/dequeue": opDequeue,
	"GET accounts":          opBalances,
	"POST transfers":        opTransfer,
	"POST locks/*/acquire":  opAcquire,
	"POST locks/*/release":  opRelease,
}

var errNoRoute = errors.New("no such operation")

func parseOp(w http.ResponseWriter, r *http.Request) (Op, error) {
	var op Op
	parts, key := strings.Split(strings.Trim(r.URL.Path, "/"), "/"), ""
	if len(parts) > 1 {
		key, parts[1] = strings.ToValidUTF8(parts[1], "\uFFFD"), "*"
	}
	kind, known := routes[r.Method+" "+strings.Join(parts, "/")]
	if !known {
		return op, errNoRoute
	}
	if r.Method != http.MethodGet && kind != opDelete && kind != opDequeue {
		decoder := json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&op); err != nil {
			return op, err
		}
	}
	op.Kind, op.Key = kind, key
	switch {
	case op.From < 0 || op.From >= numAccounts || op.To < 0 || op.To >= numAccounts:
		return op, errors.New("no such account")
	case kind == opTransfer && (op.Value <= 0 || op.From == op.To):
		return op, errors.New("a transfer must move money")
	case op.TTL < 0:
		return op, errors.New("ttl_ms is negative")
	}
	return op, nil
}

func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	results := make(chan Result, 1)
	switch r.Method + " " + r.URL.Path {
	case "GET /status":
		respond(w, http.StatusOK, s.status.Load())
		return
	case "GET /dump":
		s.events <- func() { results <- valueOf(s.node.state.Data) }
	default:
		op, err := parseOp(w, r)
		if err == errNoRoute {
			respondError(w, http.StatusNotFound, err.Error())
			return
		} else if err != nil {
			respondError(w, http.StatusBadRequest, err.Error())
			return
		}
		s.events <- func() { s.node.Submit(op, func(result Result) { results <- result }) }
	}
	switch result := <-results; result.Outcome {
	case OK:
		respond(w, http.StatusOK, map[string]json.RawMessage{"value": result.Value})
	case Conflict:
		respondError(w, http.StatusConflict, "conflict")
	case Refused:
		respondError(w, http.StatusServiceUnavailable, "unavailable, not applied")
	default:
		respondError(w, http.StatusGatewayTimeout, "outcome unknown")
	}
}

func respond(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(body)
}

func respondError(w http.ResponseWriter, status int, text string) {
	respond(w, status, map[string]string{"error": text})
}
