// A grow-only set: each node periodically sends all its elements to its peers.
// Seeded bug: nodes never send their elements.
// Build it with: go build g_set.go
package main

import (
	"encoding/json"
	"os"
	"time"
)

type body struct {
	Type      string   `json:"type"`
	MsgID     int      `json:"msg_id,omitempty"`
	InReplyTo int      `json:"in_reply_to,omitempty"`
	NodeID    string   `json:"node_id,omitempty"`
	NodeIDs   []string `json:"node_ids,omitempty"`
	Element   int      `json:"element"`
	Value     []int    `json:"value"`
}

type message struct {
	Src  string `json:"src"`
	Dest string `json:"dest"`
	Body body   `json:"body"`
}

func read(messages chan<- message) {
	defer close(messages)
	for in := json.NewDecoder(os.Stdin); ; {
		var next message
		if in.Decode(&next) != nil {
			return
		}
		messages <- next
	}
}

func main() {
	messages, ticks := make(chan message), time.Tick(200*time.Millisecond)
	out := json.NewEncoder(os.Stdout)
	buggy := len(os.Args) > 1 && os.Args[1] == "wrong"
	elements := map[int]bool{}
	var nodeID string
	var nodes []string

	all := func() []int {
		value := []int{}
		for element := range elements {
			value = append(value, element)
		}
		return value
	}

	go read(messages)
	for {
		select {
		case request, isOpen := <-messages:
			if !isOpen {
				return
			}
			response := body{Type: request.Body.Type + "_ok", InReplyTo: request.Body.MsgID}
			switch request.Body.Type {
			case "init":
				nodeID, nodes = request.Body.NodeID, request.Body.NodeIDs
			case "add":
				elements[request.Body.Element] = true
			case "read":
				response.Value = all()
			case "merge":
				for _, element := range request.Body.Value {
					elements[element] = true
				}
				continue
			}
			out.Encode(message{nodeID, request.Src, response})
		case <-ticks:
			for _, peer := range nodes {
				if peer != nodeID && !buggy {
					out.Encode(message{nodeID, peer, body{Type: "merge", Value: all()}})
				}
			}
		}
	}
}
