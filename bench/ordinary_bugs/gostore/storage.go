package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
)

const (
	walFile      = "wal"
	snapshotFile = "snapshot"
)

// A Ballot is the current term, and the node's vote in it.
type Ballot struct {
	Term uint64
	Vote string
}

// A record of the write-ahead log has one of its fields set. An entry replaces
// all earlier entries that have the same or a higher index.
type record struct {
	Ballot *Ballot `json:",omitempty"`
	Entry  *Entry  `json:",omitempty"`
}

// Storage keeps a snapshot, and a write-ahead log of what followed it. After
// any error it must not be used again.
type Storage struct {
	disk     Disk
	mode     Mode
	wal      File
	buffer   []byte // records that are not yet written
	unsynced bool   // records are written, but not yet synced
}

// recovered is what a node finds on its disk.
type recovered struct {
	ballot   Ballot
	snapshot Snapshot
	log      raftLog
}

// frame encodes a value as one line that starts with its checksum.
func frame(v any) []byte {
	body := mustJSON(v)
	return fmt.Appendf(nil, "%08x %s\n", crc32.ChecksumIEEE(body), body)
}

// unframe decodes the first line of data, and returns its length, or 0 if it
// is incomplete or damaged.
func unframe(data []byte, v any) int {
	line, _, complete := bytes.Cut(data, []byte("\n"))
	sum, body, _ := bytes.Cut(line, []byte(" "))
	if !complete || string(sum) != fmt.Sprintf("%08x", crc32.ChecksumIEEE(body)) {
		return 0
	}
	if json.Unmarshal(body, v) != nil {
		return 0
	}
	return len(line) + 1
}

func openStorage(disk Disk, mode Mode) (*Storage, *recovered, error) {
	s, r := &Storage{disk: disk, mode: mode}, &recovered{}
	data, err := disk.ReadFile(snapshotFile)
	if err == nil && unframe(data, &r.snapshot) == 0 {
		return nil, nil, errors.New("the snapshot is damaged")
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, nil, err
	}
	if err := s.replay(r); err != nil {
		return nil, nil, err
	}
	if r.log.base > r.snapshot.Index {
		return nil, nil, errors.New("entries are missing between the snapshot and the log")
	}
	interrupted := len(r.log.entries) > 0 && r.log.base < r.snapshot.Index
	r.log = r.log.startAfter(r.snapshot.Index, r.snapshot.Term)
	if interrupted {
		// The last process saved a snapshot, but did not get to trim the log.
		return s, r, s.rewrite(r.ballot, r.log.entries)
	}
	return s, r, nil
}

// replay reads the write-ahead log, and opens it for appending.
func (s *Storage) replay(r *recovered) (err error) {
	if s.wal, err = s.disk.Open(walFile); err != nil {
		return err
	}
	data, err := s.disk.ReadFile(walFile)
	if err != nil {
		return err
	}
	valid := 0
	for {
		var rec record
		size := unframe(data[valid:], &rec)
		if size == 0 {
			break
		}
		valid += size
		if rec.Ballot != nil {
			r.ballot = *rec.Ballot
		}
		if e := rec.Entry; e != nil {
			if len(r.log.entries) == 0 || e.Index <= r.log.base {
				r.log = raftLog{base: e.Index - 1}
			}
			if e.Index > r.log.last()+1 {
				return fmt.Errorf("the log has a gap before entry %d", e.Index)
			}
			r.log.put(*e)
		}
	}
	if valid < len(data) && !s.mode.has(TornTailKept) {
		if err := s.wal.Truncate(int64(valid)); err != nil {
			return err
		}
	}
	// The last process may have died before it synced what was just read.
	if err := s.wal.Sync(); err != nil {
		return err
	}
	return s.disk.SyncDir()
}

func (s *Storage) addBallot(b Ballot) {
	if s.mode.has(VoteNotSaved) {
		b.Vote = ""
	}
	s.buffer = append(s.buffer, frame(record{Ballot: &b})...)
}

func (s *Storage) addEntry(e Entry) {
	s.buffer = append(s.buffer, frame(record{Entry: &e})...)
}

// write hands the added records to the operating system.
func (s *Storage) write() error {
	if len(s.buffer) == 0 {
		return nil
	}
	_, err := s.wal.Write(s.buffer)
	s.buffer, s.unsynced = nil, true
	return err
}

// sync makes the added records durable.
func (s *Storage) sync() error {
	if err := s.write(); err != nil || !s.unsynced {
		return err
	}
	s.unsynced = false
	return s.wal.Sync()
}

// saveSnapshot stores a snapshot, and trims the log to the entries after it.
func (s *Storage) saveSnapshot(snap Snapshot, b Ballot, rest []Entry) error {
	if err := s.sync(); err != nil {
		return err
	}
	if err := s.replace(snapshotFile, frame(snap), !s.mode.has(SnapshotNotSynced)); err != nil {
		return err
	}
	return s.rewrite(b, rest)
}

// rewrite replaces the write-ahead log.
func (s *Storage) rewrite(b Ballot, entries []Entry) (err error) {
	s.addBallot(b)
	for _, e := range entries {
		s.addEntry(e)
	}
	data := s.buffer
	s.buffer = nil
	if err := s.wal.Close(); err != nil {
		return err
	}
	if err := s.replace(walFile, data, true); err != nil {
		return err
	}
	s.wal, err = s.disk.Open(walFile)
	return err
}

// replace gives a file new contents by renaming a temporary file over it.
func (s *Storage) replace(name string, data []byte, syncData bool) error {
	f, err := s.disk.Open(name + ".tmp")
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Truncate(0); err != nil {
		return err
	}
	if _, err := f.Write(data); err != nil {
		return err
	}
	if syncData {
		if err := f.Sync(); err != nil {
			return err
		}
	}
	if err := s.disk.Rename(name+".tmp", name); err != nil {
		return err
	}
	return s.disk.SyncDir()
}
