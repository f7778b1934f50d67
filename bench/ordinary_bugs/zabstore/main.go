// Command zabstore is a small replicated key-value server with switchable defects.
package main

import (
	"flag"
	"fmt"
	"log"
	"math/rand"
	"net"
	"net/http"
	"os"
	"sort"
	"strings"
	"time"
)

func parsePeers(list, self string) (ids []string, addresses map[string]string, err error) {
	addresses = map[string]string{}
	for _, item := range strings.Split(list, ",") {
		id, address, _ := strings.Cut(item, "=")
		if id == "" || address == "" || id == self || addresses[id] != "" {
			return nil, nil, fmt.Errorf("bad peer %q: name each other node once, as id=host:port", item)
		}
		ids, addresses[id] = append(ids, id), address
	}
	if len(ids) != 2 && len(ids) != 4 {
		return nil, nil, fmt.Errorf("a cluster has 3 or 5 nodes, not %d", len(ids)+1)
	}
	sort.Strings(ids)
	return ids, addresses, nil
}

func main() {
	mode := flag.String("mode", string(plain), "plain, a defect or a variant (see README.md)")
	id := flag.String("id", "", "this node's name")
	clientAddress := flag.String("client", "", "host:port on which to serve clients")
	peerAddress := flag.String("peer", "", "host:port on which to serve peers")
	peerList := flag.String("peers", "", "the other nodes, as id=host:port,...")
	dir := flag.String("data", "", "the data directory")
	snapshotEvery := flag.Int("snapshot-every", 200, "log entries between snapshots")
	flag.Parse()
	if *id == "" || *clientAddress == "" || *peerAddress == "" || *dir == "" || *snapshotEvery < 1 {
		flag.Usage()
		os.Exit(2)
	}
	if !Mode(*mode).valid() {
		log.Fatalf("unknown mode %q", *mode)
	}
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	peers, addresses, err := parsePeers(*peerList, *id)
	check(err)

	peerListener, err := net.Listen("tcp", *peerAddress)
	check(err)
	clientListener, err := net.Listen("tcp", *clientAddress)
	check(err)

	start := time.Now()
	transport := newTransport(addresses)
	node, err := NewNode(Config{
		ID: *id, Peers: peers, Mode: Mode(*mode), SnapshotEvery: *snapshotEvery,
		Disk: newOSDisk(*dir),
		Send: transport.Send,
		Now:  func() time.Duration { return time.Since(start) },
		Rand: rand.New(rand.NewSource(start.UnixNano() ^ int64(os.Getpid()))),
		Logf: log.Printf,
	})
	check(err)

	server := newServer(node)
	go server.run()
	go transport.Serve(peerListener, server.deliver)
	check(http.Serve(clientListener, server))
}
