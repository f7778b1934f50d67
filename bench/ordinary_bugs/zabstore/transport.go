package main

import (
	"encoding/json"
	"errors"
	"net"
	"time"
)

const (
	dialTimeout  = time.Second
	redialDelay  = 100 * time.Millisecond
	pulseEvery   = 500 * time.Millisecond
	linkTimeout  = 3 * time.Second
	peerQueueLen = 1024
)

// Transport sends messages as lines of JSON, over one TCP connection for each
// direction. It drops what it cannot deliver. The receiver writes back a byte
// now and then, so that the sender replaces a dead connection promptly.
type Transport struct {
	queues map[string]chan Message
}

func newTransport(addresses map[string]string) *Transport {
	t := &Transport{queues: map[string]chan Message{}}
	for id, address := range addresses {
		t.queues[id] = make(chan Message, peerQueueLen)
		go sendLoop(address, t.queues[id])
	}
	return t
}

// Send never blocks.
func (t *Transport) Send(m Message) {
	select {
	case t.queues[m.To] <- m:
	default:
	}
}

func sendLoop(address string, queue chan Message) {
	var conn net.Conn
	write := func(m Message) bool {
		conn.SetWriteDeadline(time.Now().Add(linkTimeout))
		return json.NewEncoder(conn).Encode(m) == nil
	}
	for m := range queue {
		if conn != nil {
			if write(m) {
				continue
			}
			conn.Close()
		}
		var err error
		if conn, err = net.DialTimeout("tcp", address, dialTimeout); err == nil {
			go watchPulse(conn)
			if write(m) {
				continue
			}
			conn.Close()
		}
		conn = nil
		time.Sleep(redialDelay)
		for len(queue) > 0 {
			<-queue
		}
	}
}

func watchPulse(conn net.Conn) {
	defer conn.Close()
	for buf := make([]byte, 64); ; {
		conn.SetReadDeadline(time.Now().Add(linkTimeout))
		if _, err := conn.Read(buf); err != nil {
			return
		}
	}
}

func sendPulse(conn net.Conn) {
	for {
		if _, err := conn.Write([]byte{'\n'}); err != nil {
			return
		}
		time.Sleep(pulseEvery)
	}
}

// Serve passes the messages of known peers to deliver.
func (t *Transport) Serve(listener net.Listener, deliver func(Message)) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			time.Sleep(redialDelay)
			continue
		}
		go sendPulse(conn)
		go func() {
			defer conn.Close()
			for decoder := json.NewDecoder(conn); ; {
				var m Message
				if decoder.Decode(&m) != nil || t.queues[m.From] == nil {
					return
				}
				deliver(m)
			}
		}()
	}
}
