package main

import (
	"encoding/json"
	"net"
	"time"
)

// Each node dials every peer, and sends it messages as lines of JSON. The peer
// sends back only a byte now and then, which shows that the connection works.
const (
	dialTimeout  = time.Second
	redialDelay  = 50 * time.Millisecond
	pingInterval = 500 * time.Millisecond
	linkTimeout  = 3 * time.Second
)

// A link carries messages to one peer, and drops those that it cannot send.
type link struct {
	address string
	queue   chan Message
}

func newLink(address string) *link {
	l := &link{address: address, queue: make(chan Message, 256)}
	go l.run()
	return l
}

func (l *link) send(m Message) {
	select {
	case l.queue <- m:
	default:
	}
}

func (l *link) run() {
	for first := range l.queue {
		if conn, err := net.DialTimeout("tcp", l.address, dialTimeout); err == nil {
			l.pump(conn, first)
		}
		for len(l.queue) > 0 {
			<-l.queue
		}
		time.Sleep(redialDelay)
	}
}

// pump sends m, and then the queued messages, until the connection breaks.
func (l *link) pump(conn net.Conn, m Message) {
	broken := make(chan struct{})
	defer conn.Close()
	go func() {
		defer close(broken)
		defer conn.Close() // also ends a write that is stuck
		pings := make([]byte, 64)
		for conn.SetReadDeadline(time.Now().Add(linkTimeout)) == nil {
			if _, err := conn.Read(pings); err != nil {
				return
			}
		}
	}()
	encoder := json.NewEncoder(conn)
	for encoder.Encode(m) == nil {
		select {
		case m = <-l.queue:
		case <-broken:
			return
		}
	}
}

// receiveMessages delivers what arrives on a connection from a peer.
func receiveMessages(conn net.Conn, deliver func(Message)) {
	defer conn.Close()
	go func() {
		for {
			time.Sleep(pingInterval)
			if _, err := conn.Write([]byte{'\n'}); err != nil {
				return
			}
		}
	}()
	decoder := json.NewDecoder(conn)
	for {
		var m Message
		if decoder.Decode(&m) != nil {
			return
		}
		deliver(m)
	}
}
