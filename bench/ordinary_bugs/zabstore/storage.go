package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"sort"
)

const (
	metaFile     = "meta"
	snapshotFile = "snapshot"
	walFile      = "wal"
)

type meta struct {
	Accepted uint32 `json:"accepted"` // the node obeys no leader of an earlier epoch
	Current  uint32 `json:"current"`  // the epoch of the last leader whose history it took
	Boot     uint64 `json:"boot"`     // how often it has started
}

type snapshot struct {
	Zxid  Zxid            `json:"zxid"`
	State json.RawMessage `json:"state"`
}

// Storage is a node's durable state. The write-ahead log has the entries after
// the snapshot. Memory keeps some older ones too, to send diffs to followers.
type Storage struct {
	meta
	disk     Disk
	mode     Mode
	snapZxid Zxid
	base     Zxid // the entry before entries[0]
	entries  []Entry
	dirty    bool // the write-ahead log has unsynced records
}

// A record is one line: a checksum in hex, a space and JSON.
func encodeRecord(v any) []byte {
	body := mustJSON(v)
	return []byte(fmt.Sprintf("%08x %s\n", crc32.ChecksumIEEE(body), body))
}

func decodeRecord(data []byte, v any) (rest []byte, ok bool) {
	line, rest, complete := bytes.Cut(data, []byte("\n"))
	sum, body, _ := bytes.Cut(line, []byte(" "))
	if !complete || string(sum) != fmt.Sprintf("%08x", crc32.ChecksumIEEE(body)) {
		return nil, false
	}
	return rest, json.Unmarshal(body, v) == nil
}

// openStorage recovers a data directory, and returns the state in its
// snapshot, if it has one.
func openStorage(disk Disk, mode Mode) (*Storage, []byte, error) {
	s := &Storage{disk: disk, mode: mode}
	var snap snapshot
	for name, v := range map[string]any{metaFile: &s.meta, snapshotFile: &snap} {
		if data, exists := disk.Read(name); exists {
			if _, ok := decodeRecord(data, v); !ok {
				return nil, nil, fmt.Errorf("the file %q is damaged", name)
			}
		}
	}
	s.snapZxid, s.base = snap.Zxid, snap.Zxid
	data, _ := disk.Read(walFile)
	for ok := true; ok; {
		var e Entry
		if data, ok = decodeRecord(data, &e); ok && e.Zxid > s.last() {
			s.entries = append(s.entries, e)
		}
	}
	if mode != requestIDReuse {
		s.Boot++
	}
	s.saveMeta()
	// This drops a torn tail, and makes durable what a killed process had
	// left in the page cache.
	s.rewriteWAL()
	return s, snap.State, nil
}

func (s *Storage) saveMeta() { s.disk.Replace(metaFile, encodeRecord(s.meta), true) }

func (s *Storage) promise(epoch uint32) {
	if epoch > s.Accepted {
		s.Accepted = epoch
		s.saveMeta()
	}
}

// adopt records that the log holds the history of this epoch's leader.
func (s *Storage) adopt(epoch uint32) {
	if epoch != s.Current {
		s.sync()
		s.Current = epoch
		s.saveMeta()
	}
}

// count returns the number of entries up to and including z.
func (s *Storage) count(z Zxid) int {
	return sort.Search(len(s.entries), func(i int) bool { return s.entries[i].Zxid > z })
}

// floor returns the last entry that is not after z.
func (s *Storage) floor(z Zxid) Zxid {
	if i := s.count(z); i > 0 {
		return s.entries[i-1].Zxid
	}
	return s.base
}

func (s *Storage) last() Zxid { return s.floor(^Zxid(0)) }

// between returns a copy of the entries after from, up to and including to.
func (s *Storage) between(from, to Zxid) []Entry {
	if from >= to {
		return nil
	}
	return append([]Entry(nil), s.entries[s.count(from):s.count(to)]...)
}

// append adds those entries that are beyond the end of the log.
func (s *Storage) append(entries ...Entry) {
	var records []byte
	for _, e := range entries {
		if e.Zxid > s.last() {
			s.entries = append(s.entries, e)
			records = append(records, encodeRecord(e)...)
		}
	}
	if records != nil {
		s.disk.Append(walFile, records)
		s.dirty = true
	}
}

func (s *Storage) sync() {
	if s.dirty {
		s.disk.Sync(walFile)
		s.dirty = false
	}
}

// truncate removes the entries after z, but none that the snapshot covers.
func (s *Storage) truncate(z Zxid) {
	if z = maxZxid(z, s.snapZxid); z < s.last() {
		s.entries = s.entries[:s.count(z)]
		s.rewriteWAL()
	}
}

func (s *Storage) rewriteWAL() {
	var records []byte
	for _, e := range s.entries[s.count(s.snapZxid):] {
		records = append(records, encodeRecord(e)...)
	}
	s.disk.Replace(walFile, records, true)
	s.dirty = false
}

// saveSnapshot stores the state as of z, and compacts the log. Memory retains
// up to keep of the entries that the snapshot covers.
func (s *Storage) saveSnapshot(z Zxid, state []byte, keep int) {
	s.disk.Replace(snapshotFile, encodeRecord(snapshot{z, state}), s.mode != snapshotNoFsync)
	s.snapZxid = z
	if z > s.last() {
		s.base, s.entries = z, nil
	} else if drop := s.count(z) - keep; drop > 0 {
		s.base = s.entries[drop-1].Zxid
		s.entries = append([]Entry(nil), s.entries[drop:]...)
	}
	s.rewriteWAL()
}
