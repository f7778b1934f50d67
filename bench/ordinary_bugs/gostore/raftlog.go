package main

// raftLog holds the entries that follow the compacted prefix of the log.
type raftLog struct {
	base, baseTerm uint64 // the last compacted entry
	entries        []Entry
}

func (l *raftLog) last() uint64 { return l.base + uint64(len(l.entries)) }

func (l *raftLog) lastTerm() uint64 { return l.term(l.last()) }

func (l *raftLog) at(index uint64) Entry { return l.entries[index-l.base-1] }

// term returns the term of an entry, or 0 if the log does not have it.
func (l *raftLog) term(index uint64) uint64 {
	switch {
	case index == l.base:
		return l.baseTerm
	case index < l.base || index > l.last():
		return 0
	}
	return l.at(index).Term
}

// after returns a copy of at most limit entries that follow index.
func (l *raftLog) after(index uint64, limit int) []Entry {
	rest := l.entries[index-l.base:]
	if len(rest) > limit {
		rest = rest[:limit]
	}
	return append([]Entry(nil), rest...)
}

// put stores an entry, and drops those at or after its index.
func (l *raftLog) put(e Entry) {
	l.entries = append(l.entries[:e.Index-l.base-1], e)
}

// startAfter returns the log that remains after a snapshot. Later entries
// survive only if the log agrees with the snapshot.
func (l *raftLog) startAfter(index, term uint64) raftLog {
	rest := raftLog{base: index, baseTerm: term}
	if index == l.base || l.term(index) == term {
		rest.entries = l.after(index, len(l.entries))
	}
	return rest
}
