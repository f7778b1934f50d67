package main

import (
	"errors"
	"io/fs"
	"math/rand"
	"testing"
	"time"
)

var errCrash = errors.New("simulated crash")

// A memDisk tracks which file contents and names would survive a power failure.
type memDisk struct {
	files, synced map[string]*memFile
	crashIn       int // if positive, the process dies at that sync from now
}

type memFile struct {
	disk         *memDisk
	data, synced []byte
}

func (d *memDisk) ReadFile(name string) ([]byte, error) {
	if f := d.files[name]; f != nil {
		return f.data, nil
	}
	return nil, fs.ErrNotExist
}

func (d *memDisk) Open(name string) (File, error) {
	if d.files[name] == nil {
		d.files[name] = &memFile{disk: d}
	}
	return d.files[name], nil
}

func (d *memDisk) Rename(from, to string) error {
	d.files[to] = d.files[from]
	delete(d.files, from)
	return nil
}

func (d *memDisk) crashes() bool {
	d.crashIn--
	return d.crashIn == 0
}

func (d *memDisk) SyncDir() error {
	if d.crashes() {
		return errCrash
	}
	d.synced = copyFiles(d.files)
	return nil
}

// losePower drops what was not synced. If torn, half of each append survives.
func (d *memDisk) losePower(torn bool) {
	d.files = copyFiles(d.synced)
	for _, f := range d.files {
		if extra := len(f.data) - len(f.synced); torn && extra > 0 {
			f.synced = f.data[:len(f.synced)+extra/2]
		}
		f.data = append([]byte(nil), f.synced...)
	}
}

func copyFiles(files map[string]*memFile) map[string]*memFile {
	c := map[string]*memFile{}
	for name, f := range files {
		c[name] = f
	}
	return c
}

func (f *memFile) Write(p []byte) (int, error) {
	f.data = append(f.data, p...)
	return len(p), nil
}

func (f *memFile) Truncate(size int64) error {
	f.data = f.data[:size:size]
	return nil
}

func (f *memFile) Sync() error {
	if f.disk.crashes() {
		return errCrash
	}
	f.synced = f.data
	return nil
}

func (f *memFile) Close() error { return nil }

// A matcher selects messages.
type matcher func(Message) bool

func touching(id string) matcher {
	return func(m Message) bool { return m.From == id || m.To == id }
}

// A sim runs three real Nodes on a simulated clock, network and disks. It
// changes nothing inside a node: it only stops and starts nodes, loses and
// delays messages, and acts as clients.
type sim struct {
	t     *testing.T
	mode  Mode
	rand  *rand.Rand
	now   time.Duration
	nodes map[string]*Node // those that are running
	disks map[string]*memDisk

	network  []Message
	drop     matcher // these messages are lost
	hold     matcher // these stay in the network for now
	favorite string  // if set, the pre-votes of other nodes are lost
}

var ids = []string{"n1", "n2", "n3"}

const simStep = 5 * time.Millisecond

func newSim(t *testing.T, mode Mode, seed int64) *sim {
	s := &sim{
		t: t, mode: mode, rand: rand.New(rand.NewSource(seed)),
		nodes: map[string]*Node{}, disks: map[string]*memDisk{},
	}
	for _, id := range ids {
		s.disks[id] = &memDisk{files: map[string]*memFile{}}
	}
	s.start(ids...)
	return s
}

func (s *sim) tryStart(id string) error {
	cfg := Config{
		ID: id, Mode: s.mode, Seed: s.rand.Int63(), Disk: s.disks[id],
		Send: func(m Message) { s.network = append(s.network, m) },
		Logf: func(string, ...any) {},
	}
	for _, peer := range ids {
		if peer != id {
			cfg.Peers = append(cfg.Peers, peer)
		}
	}
	n, err := NewNode(cfg, s.now)
	if err == nil {
		s.nodes[id] = n
	}
	return err
}

func (s *sim) start(nodes ...string) {
	s.t.Helper()
	for _, id := range nodes {
		if err := s.tryStart(id); err != nil {
			s.t.Fatalf("%s does not start: %v", id, err)
		}
	}
}

func (s *sim) kill(nodes ...string) {
	for _, id := range nodes {
		delete(s.nodes, id)
	}
}

// powerFailure stops all nodes, and loses all that is in flight or unsynced.
func (s *sim) powerFailure() {
	s.kill(ids...)
	s.network = nil
	for _, d := range s.disks {
		d.losePower(false)
	}
}

func (s *sim) heal() { s.drop, s.hold = nil, nil }

// step advances the clock, and moves each message one hop.
func (s *sim) step() {
	s.now += simStep
	for _, n := range s.nodes {
		n.SetTime(s.now)
	}
	messages := s.network
	s.network = nil
	for _, m := range messages {
		switch {
		case s.drop != nil && s.drop(m):
		case m.Kind == MsgPreVote && s.favorite != "" && m.From != s.favorite:
		case s.hold != nil && s.hold(m):
			s.network = append(s.network, m)
		case s.nodes[m.To] != nil:
			s.nodes[m.To].Receive(m)
		}
	}
	for _, id := range ids {
		n := s.nodes[id]
		if n == nil {
			continue
		}
		if s.now%tickInterval == 0 {
			n.Tick()
		}
		if err := n.Flush(); errors.Is(err, errCrash) {
			s.kill(id)
		} else if err != nil {
			s.t.Fatalf("%s: %v", id, err)
		}
	}
}

func (s *sim) run(d time.Duration) {
	for end := s.now + d; s.now < end; {
		s.step()
	}
}

func (s *sim) until(what string, done func() bool) {
	s.t.Helper()
	for end := s.now + time.Minute; !done(); s.step() {
		if s.now > end {
			s.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// elect lets only one node stand for election, and waits until it has won.
func (s *sim) elect(id string) {
	s.t.Helper()
	s.favorite = id
	s.until(id+" to lead", func() bool { return s.nodes[id].role == leader })
}

// lead elects a node, and lets the others hear of it.
func (s *sim) lead(id string) {
	s.t.Helper()
	s.elect(id)
	s.run(50 * time.Millisecond)
}

// submit sends a line to a node. The result is empty until the node replies.
func (s *sim) submit(id, line string) *string {
	reply := new(string)
	s.nodes[id].Submit(line, func(r string) { *reply = r })
	return reply
}

func (s *sim) await(reply *string) string {
	s.t.Helper()
	s.until("a reply", func() bool { return *reply != "" })
	return *reply
}

func (s *sim) call(id, line string) string {
	s.t.Helper()
	return s.await(s.submit(id, line))
}

func (s *sim) expect(id, line, want string) {
	s.t.Helper()
	if got := s.call(id, line); got != want {
		s.t.Fatalf("%s at %s: got %q, want %q", line, id, got, want)
	}
}

// fill writes enough to make the nodes take a snapshot.
func (s *sim) fill(id string) {
	s.t.Helper()
	for i := 0; i < snapshotEvery+keepEntries; i++ {
		s.expect(id, "INCR filler 1", replyOK)
	}
}
