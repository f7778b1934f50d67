// Command raftkv is a linearizable key-value server on hashicorp/raft.
package main

import (
	"flag"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

func main() {
	id := flag.String("id", "", "the name of this node")
	data := flag.String("data", "", "the directory of the log and the snapshots")
	members := flag.String("members", "", "all nodes, as NAME=RAFT_ADDRESS=HTTP_ADDRESS,...")
	flag.Parse()

	var cluster raft.Configuration
	var self raft.Server
	httpAddresses := map[raft.ServerAddress]string{}
	for _, member := range strings.Split(*members, ",") {
		fields := strings.Split(member, "=")
		if len(fields) != 3 {
			log.Fatalf("-members: %q is not NAME=RAFT_ADDRESS=HTTP_ADDRESS", member)
		}
		node := raft.Server{ID: raft.ServerID(fields[0]), Address: raft.ServerAddress(fields[1])}
		cluster.Servers = append(cluster.Servers, node)
		httpAddresses[node.Address] = fields[2]
		if fields[0] == *id {
			self = node
		}
	}
	if self.ID == "" {
		log.Fatalf("-members does not list %q", *id)
	}

	state := newStore()
	node, err := startRaft(self, cluster, *data, state)
	if err != nil {
		log.Fatal(err)
	}
	api := &server{raft: node, store: state, httpAddresses: httpAddresses}
	log.Fatal(http.ListenAndServe(httpAddresses[self.Address], api.routes()))
}

// startRaft opens the node's files and joins the cluster, which it forms on the first start.
func startRaft(self raft.Server, cluster raft.Configuration, data string, state raft.FSM) (*raft.Raft, error) {
	config := raft.DefaultConfig()
	config.LocalID = self.ID
	config.LogLevel = "INFO"
	config.HeartbeatTimeout = 500 * time.Millisecond
	config.ElectionTimeout = 500 * time.Millisecond
	config.LeaderLeaseTimeout = 500 * time.Millisecond
	config.CommitTimeout = 20 * time.Millisecond
	// Snapshots are frequent, so that a short test takes and transfers some.
	config.SnapshotInterval = 2 * time.Second
	config.SnapshotThreshold = 100
	config.TrailingLogs = 50

	snapshots, err := raft.NewFileSnapshotStore(data, 2, os.Stderr)
	if err != nil {
		return nil, err
	}
	logs, err := raftboltdb.NewBoltStore(filepath.Join(data, "raft.db"))
	if err != nil {
		return nil, err
	}
	transport, err := raft.NewTCPTransport(string(self.Address), nil, 3, time.Second, os.Stderr)
	if err != nil {
		return nil, err
	}
	err = raft.BootstrapCluster(config, logs, logs, snapshots, transport, cluster)
	if err != nil && err != raft.ErrCantBootstrap {
		return nil, err
	}
	return raft.NewRaft(config, state, logs, logs, snapshots, transport)
}
