package main

import (
	"container/heap"
	"fmt"
	"math/rand"
	"time"
)

const ms = time.Millisecond

// fakeDisk knows how much of each file is durable.
type fakeDisk struct {
	files map[string]*fakeFile
	fuse  int // if positive, the power fails at that many more operations
}

type fakeFile struct {
	data   []byte
	synced int
}

type powerFailure struct{}

func (d *fakeDisk) burn() {
	if d.fuse--; d.fuse == 0 {
		panic(powerFailure{})
	}
}

func (d *fakeDisk) Read(name string) ([]byte, bool) {
	if f := d.files[name]; f != nil {
		return f.data, true
	}
	return nil, false
}

func (d *fakeDisk) Append(name string, data []byte) {
	d.burn()
	d.files[name].data = append(d.files[name].data, data...)
}

func (d *fakeDisk) Sync(name string) {
	d.burn()
	d.files[name].synced = len(d.files[name].data)
}

func (d *fakeDisk) Replace(name string, data []byte, fsync bool) {
	d.burn()
	d.files[name] = &fakeFile{data: data}
	if fsync {
		d.files[name].synced = len(data)
	}
}

type event struct {
	at  time.Duration
	seq int
	run func()
}

type events []event

func (h events) Len() int      { return len(h) }
func (h events) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *events) Push(e any)   { *h = append(*h, e.(event)) }
func (h events) Less(i, j int) bool {
	return h[i].at < h[j].at || (h[i].at == h[j].at && h[i].seq < h[j].seq)
}
func (h *events) Pop() any {
	e := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return e
}

type link struct {
	cut   bool
	delay time.Duration
	tail  time.Duration // when its latest message arrives
}

type host struct {
	id       string
	disk     *fakeDisk
	node     *Node // nil while it is down
	paused   bool
	backlog  []func(*Node)
	flushing bool
	links    map[string]*link
}

// sim is a deterministic cluster in virtual time.
type sim struct {
	mode          Mode
	rand          *rand.Rand
	now           time.Duration
	queue         events
	seq           int
	hosts         []*host
	byID          map[string]*host
	snapshotEvery int
	unreliable    bool // messages are lost, repeated and reordered
}

func newSim(mode Mode, nodes, snapshotEvery int, seed int64) *sim {
	s := &sim{mode: mode, rand: rand.New(rand.NewSource(seed)), byID: map[string]*host{}, snapshotEvery: snapshotEvery}
	for i := 1; i <= nodes; i++ {
		h := &host{id: fmt.Sprint("n", i), disk: &fakeDisk{files: map[string]*fakeFile{}}, links: map[string]*link{}}
		s.hosts, s.byID[h.id] = append(s.hosts, h), h
	}
	for _, h := range s.hosts {
		h := h
		for _, other := range s.hosts {
			h.links[other.id] = &link{}
		}
		var tick func()
		tick = func() {
			if !h.paused {
				s.call(h, (*Node).Tick)
			}
			s.after(tickInterval, tick)
		}
		s.after(s.upTo(tickInterval), tick)
	}
	s.heal()
	return s
}

func (s *sim) upTo(d time.Duration) time.Duration { return time.Duration(s.rand.Int63n(int64(d))) }

func (s *sim) after(d time.Duration, run func()) {
	s.seq++
	heap.Push(&s.queue, event{s.now + d, s.seq, run})
}

func (s *sim) run(d time.Duration) {
	end := s.now + d
	for s.queue[0].at <= end {
		e := heap.Pop(&s.queue).(event)
		s.now = e.at
		e.run()
	}
	s.now = end
}

// call runs f on a node, and flushes a little later, so that events form batches.
func (s *sim) call(h *host, f func(*Node)) {
	s.exec(h, f)
	if h.node != nil && !h.flushing {
		h.flushing = true
		s.after(s.upTo(ms), func() { h.flushing = false; s.exec(h, (*Node).Flush) })
	}
}

func (s *sim) exec(h *host, f func(*Node)) {
	defer func() {
		if r := recover(); r == (powerFailure{}) {
			s.powerOff(h)
		} else if r != nil {
			panic(r)
		}
	}()
	if h.node != nil && h.paused {
		h.backlog = append(h.backlog, f)
	} else if h.node != nil {
		f(h.node)
	}
}

func (s *sim) send(m Message) {
	l := s.byID[m.From].links[m.To]
	deliver := func() { s.call(s.byID[m.To], func(n *Node) { n.Step(m) }) }
	if l.cut {
		return
	}
	if s.unreliable {
		switch s.rand.Intn(20) {
		case 0:
			return
		case 1, 2:
			s.after(s.upTo(2*time.Second), deliver)
		}
	}
	if at := s.now + l.delay + s.upTo(ms); at > l.tail {
		l.tail = at
	}
	s.after(l.tail-s.now, deliver)
}

func (s *sim) start(h *host) {
	cfg := Config{
		ID: h.id, Mode: s.mode, SnapshotEvery: s.snapshotEvery, Disk: h.disk, Send: s.send, Rand: s.rand,
		Now: func() time.Duration { return s.now }, Logf: func(string, ...any) {},
	}
	for _, other := range s.others(h) {
		cfg.Peers = append(cfg.Peers, other.id)
	}
	h.node, _ = NewNode(cfg) // a node that cannot start stays down, as clients will notice
}

func (s *sim) kill(hosts ...*host) {
	for _, h := range hosts {
		h.node, h.paused, h.backlog = nil, false, nil
	}
}

// powerOff keeps a random prefix of what was not synced.
func (s *sim) powerOff(hosts ...*host) {
	s.kill(hosts...)
	for _, h := range hosts {
		for _, name := range []string{metaFile, snapshotFile, walFile} {
			if f := h.disk.files[name]; f != nil {
				f.synced += s.rand.Intn(len(f.data) - f.synced + 1)
				f.data = f.data[:f.synced:f.synced]
			}
		}
	}
}

func (s *sim) eachLink(h *host, f func(*link)) {
	for _, other := range s.others(h) {
		f(h.links[other.id])
		f(other.links[h.id])
	}
}

func (s *sim) isolate(h *host)               { s.eachLink(h, func(l *link) { l.cut = true }) }
func (s *sim) slow(h *host, d time.Duration) { s.eachLink(h, func(l *link) { l.delay = d }) }

// heal ends every fault.
func (s *sim) heal() {
	s.unreliable = false
	for _, h := range s.hosts {
		s.eachLink(h, func(l *link) { l.cut, l.delay = false, 0 })
		backlog := h.backlog
		h.paused, h.backlog, h.disk.fuse = false, nil, 0
		for _, f := range backlog {
			s.call(h, f)
		}
		if h.node == nil {
			s.start(h)
		}
	}
}

func (s *sim) others(h *host) (others []*host) {
	for _, other := range s.hosts {
		if other != h {
			others = append(others, other)
		}
	}
	return others
}

func (s *sim) anyHost() *host { return s.hosts[s.rand.Intn(len(s.hosts))] }

// leader returns a node that claims that role, or else any node.
func (s *sim) leader() *host {
	for _, h := range s.hosts {
		if h.node != nil && h.node.Status().Role == leader {
			return h
		}
	}
	return s.anyHost()
}

func (s *sim) follower() *host { return s.others(s.leader())[s.rand.Intn(len(s.hosts)-1)] }
