package main

import (
	"bufio"
	"fmt"
	"log"
	"net"
	"time"
)

// A server connects a Node to sockets and the clock. Only the goroutine of
// run touches the node; the others send it events.
type server struct {
	node   *Node
	links  map[string]*link
	events chan func()
}

// run drives the node until its storage fails.
func (s *server) run() error {
	started := time.Now()
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	handle := func(event func()) {
		s.node.SetTime(time.Since(started))
		event()
	}
	for {
		select {
		case <-ticker.C:
			handle(s.node.Tick)
		case event := <-s.events:
			handle(event)
		}
		// The events that have queued up share one sync.
		for i := len(s.events); i > 0; i-- {
			handle(<-s.events)
		}
		if err := s.node.Flush(); err != nil {
			return err
		}
	}
}

func (s *server) send(m Message) {
	if l := s.links[m.To]; l != nil {
		l.send(m)
	}
}

func (s *server) servePeer(conn net.Conn) {
	receiveMessages(conn, func(m Message) {
		if m.To == s.node.ID && s.links[m.From] != nil {
			s.events <- func() { s.node.Receive(m) }
		}
	})
}

// serveClient answers each line with one line, in order.
func (s *server) serveClient(conn net.Conn) {
	defer conn.Close()
	replies := make(chan string, 1)
	reader := bufio.NewReaderSize(conn, 16<<10)
	for {
		// A line that is cut short or too long is never executed.
		data, err := reader.ReadSlice('\n')
		if err != nil {
			return
		}
		line := string(data)
		s.events <- func() { s.node.Submit(line, func(reply string) { replies <- reply }) }
		if _, err := fmt.Fprintf(conn, "%s\r\n", <-replies); err != nil {
			return
		}
	}
}

func accept(listener net.Listener, serve func(net.Conn)) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			log.Print(err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		go serve(conn)
	}
}
