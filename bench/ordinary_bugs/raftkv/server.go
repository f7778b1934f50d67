package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/hashicorp/raft"
)

const requestTimeout = 2 * time.Second

type server struct {
	raft          *raft.Raft
	store         *store
	httpAddresses map[raft.ServerAddress]string
}

func (s *server) routes() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/kv/", s.serveKey)
	mux.HandleFunc("/commit", s.serveCommit)
	mux.HandleFunc("/status", s.serveStatus)
	return mux
}

func (s *server) serveKey(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	key := strings.TrimPrefix(r.URL.Path, "/kv/")
	switch r.Method {
	case http.MethodGet:
		s.read(ctx, w, key)
	case http.MethodPut:
		s.write(ctx, w, r, command{Op: "put", Key: key})
	case http.MethodPost:
		s.write(ctx, w, r, command{Op: "append", Key: key})
	default:
		http.Error(w, "use GET, PUT or POST", http.StatusMethodNotAllowed)
	}
}

// read commits an entry, and answers from this node's state once that includes the entry.
// VerifyLeader would be cheaper, but it counts replies to requests that were sent before the read.
func (s *server) read(ctx context.Context, w http.ResponseWriter, key string) {
	index, err := s.commit(ctx, command{Op: "read"})
	var values []json.RawMessage
	if err == nil {
		values, err = s.store.read(ctx, key, index)
	}
	if err == nil && len(values) == 0 {
		http.Error(w, "no such key", http.StatusNotFound)
		return
	}
	respond(w, map[string]interface{}{"values": values}, err)
}

func (s *server) write(ctx context.Context, w http.ResponseWriter, r *http.Request, c command) {
	var body struct{ Value json.RawMessage }
	if err := json.NewDecoder(r.Body).Decode(&body); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	c.Value = body.Value
	_, err := s.commit(ctx, c)
	respond(w, struct{}{}, err)
}

// commit has the leader commit a command, and returns its index. It never sends a command twice.
func (s *server) commit(ctx context.Context, c command) (uint64, error) {
	if s.raft.State() == raft.Leader {
		return s.commitHere(c)
	}
	leader, ok := s.httpAddresses[s.raft.Leader()]
	if !ok {
		return 0, raft.ErrNotLeader
	}
	return forward(ctx, leader, c)
}

func (s *server) commitHere(c command) (uint64, error) {
	encoded, err := json.Marshal(c)
	if err != nil {
		return 0, err
	}
	future := s.raft.Apply(encoded, requestTimeout)
	if err := future.Error(); err != nil {
		return 0, err
	}
	return future.Index(), nil
}

func forward(ctx context.Context, leader string, c command) (uint64, error) {
	encoded, err := json.Marshal(c)
	if err != nil {
		return 0, err
	}
	url := "http://" + leader + "/commit"
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(encoded))
	if err != nil {
		return 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	switch response.StatusCode {
	case http.StatusOK:
		var index uint64
		err := json.NewDecoder(response.Body).Decode(&index)
		return index, err
	case http.StatusServiceUnavailable:
		return 0, raft.ErrNotLeader
	default:
		return 0, errors.New("the leader answered " + response.Status)
	}
}

// serveCommit commits a command that another node has forwarded.
func (s *server) serveCommit(w http.ResponseWriter, r *http.Request) {
	var c command
	if err := json.NewDecoder(r.Body).Decode(&c); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	index, err := s.commitHere(c)
	respond(w, index, err)
}

// serveStatus reports no term, because the library cannot read it together with the state.
func (s *server) serveStatus(w http.ResponseWriter, r *http.Request) {
	respond(w, map[string]string{"state": s.raft.State().String()}, nil)
}

// respond sends a result, or 503 if the request had no effect, or 504 if its outcome is unknown.
func respond(w http.ResponseWriter, result interface{}, err error) {
	switch err {
	case nil:
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(result)
	case raft.ErrNotLeader:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	default:
		http.Error(w, err.Error(), http.StatusGatewayTimeout)
	}
}
