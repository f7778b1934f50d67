// Gostore is a small replicated server with switchable defects, for measuring
// what a fault-injection tester finds.
package main

import (
	"bufio"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"strings"
	"time"
)

var (
	idFlag         = flag.String("id", "n1", "this node's `name`")
	listenFlag     = flag.String("listen", "127.0.0.1:7001", "`address` for clients")
	peerListenFlag = flag.String("peer-listen", "127.0.0.1:8001", "`address` for the other nodes")
	peersFlag      = flag.String("peers", "", "the other nodes, as `name=address,...`")
	dataFlag       = flag.String("data", "", "data `directory`")
	modeFlag       = flag.String("mode", string(Plain), "`names` of defects or variants, separated by commas")
	listFlag       = flag.Bool("list", false, "print the modes, and exit")
	statusFlag     = flag.String("status", "", "print the status of the node at this client `address`, and exit")
)

func main() {
	flag.Parse()
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	var err error
	switch {
	case *listFlag:
		for _, m := range allModes() {
			fmt.Println(m)
		}
	case *statusFlag != "":
		err = printStatus(*statusFlag)
	default:
		err = serve()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func serve() error {
	s := &server{links: map[string]*link{}, events: make(chan func(), 1024)}
	mode, err := parseMode(*modeFlag)
	if err != nil {
		return err
	}
	cfg := Config{ID: *idFlag, Mode: mode, Send: s.send, Logf: log.Printf}
	if *dataFlag == "" {
		return errors.New("-data is required")
	}
	for _, peer := range strings.FieldsFunc(*peersFlag, func(r rune) bool { return r == ',' }) {
		name, address, ok := strings.Cut(peer, "=")
		if !ok || name == cfg.ID || s.links[name] != nil {
			return fmt.Errorf("bad peer %q: list each other node once, as name=address", peer)
		}
		cfg.Peers = append(cfg.Peers, name)
		s.links[name] = newLink(address)
	}
	err = binary.Read(rand.Reader, binary.BigEndian, &cfg.Seed)
	if err != nil {
		return err
	}
	if cfg.Disk, err = openDisk(*dataFlag); err != nil {
		return err
	}
	if s.node, err = NewNode(cfg, 0); err != nil {
		return err
	}
	peers, err := net.Listen("tcp", *peerListenFlag)
	if err != nil {
		return err
	}
	clients, err := net.Listen("tcp", *listenFlag)
	if err != nil {
		return err
	}
	go accept(peers, s.servePeer)
	go accept(clients, s.serveClient)
	log.Printf("listening on %s", clients.Addr())
	return s.run()
}

func printStatus(address string) error {
	conn, err := net.DialTimeout("tcp", address, time.Second)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetDeadline(time.Now().Add(time.Second)); err != nil {
		return err
	}
	if _, err := fmt.Fprintln(conn, "STATUS"); err != nil {
		return err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	if err == nil {
		fmt.Println(strings.TrimSpace(line))
	}
	return err
}
