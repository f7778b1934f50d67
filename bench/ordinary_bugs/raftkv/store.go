package main

import (
	"context"
	"encoding/json"
	"io"
	"sync"

	"github.com/hashicorp/raft"
)

// A command is an entry of the log. Its operation is "put", "append", or "read", which changes nothing.
type command struct {
	Op    string
	Key   string
	Value json.RawMessage
}

// contents is the replicated state. Each key has a list of values.
type contents struct {
	Index  uint64 // of the last command that was applied
	Values map[string][]json.RawMessage
}

// store implements raft.FSM.
type store struct {
	mutex    sync.Mutex
	contents contents
	changed  chan struct{} // closed and replaced after each change
}

func newStore() *store {
	return &store{
		contents: contents{Values: map[string][]json.RawMessage{}},
		changed:  make(chan struct{}),
	}
}

// read waits until the command at index has been applied, and returns the values of key.
func (s *store) read(ctx context.Context, key string, index uint64) ([]json.RawMessage, error) {
	for {
		s.mutex.Lock()
		applied, values, changed := s.contents.Index, s.contents.Values[key], s.changed
		s.mutex.Unlock()
		if applied >= index {
			return append([]json.RawMessage{}, values...), nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *store) Apply(entry *raft.Log) interface{} {
	var c command
	if err := json.Unmarshal(entry.Data, &c); err != nil {
		panic(err)
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	switch c.Op {
	case "put":
		s.contents.Values[c.Key] = []json.RawMessage{c.Value}
	case "append":
		s.contents.Values[c.Key] = append(s.contents.Values[c.Key], c.Value)
	}
	s.contents.Index = entry.Index
	s.wakeReaders()
	return nil
}

func (s *store) Snapshot() (raft.FSMSnapshot, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	encoded, err := json.Marshal(s.contents)
	return snapshot(encoded), err
}

func (s *store) Restore(source io.ReadCloser) error {
	var restored contents
	if err := json.NewDecoder(source).Decode(&restored); err != nil {
		return err
	}
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.contents = restored
	s.wakeReaders()
	return nil
}

func (s *store) wakeReaders() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// snapshot implements raft.FSMSnapshot.
type snapshot []byte

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(s); err != nil {
		sink.Cancel()
		return err
	}
	return sink.Close()
}

func (s snapshot) Release() {}
