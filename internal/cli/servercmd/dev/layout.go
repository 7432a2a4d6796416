package dev

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/devcluster"
)

// NodesMax is the largest number of members.
const NodesMax = 9

// DefaultPort is the port of the first member for clients.
const DefaultPort = 2379

// addresses returns where n members listen. The first three of the default are those
// of etcd's own Procfile: 2379, 22379 and 32379 for clients, 12380, 22380 and 32380
// for members. The others follow the third at intervals of a hundred.
func addresses(port, n int) ([]devcluster.Address, error) {
	clients, peers := []int{port, port + 20000}, []int{port + 10001, port + 20001}
	for i := range NodesMax - 2 {
		clients, peers = append(clients, port+30000+100*i), append(peers, port+30001+100*i)
	}
	if last := peers[n-1]; port < 1 || last > 65535 {
		return nil, fmt.Errorf("--port %d: %d members use ports up to %d: choose a port from 1 to %d", port, n, last, port+65535-last)
	}
	var all []devcluster.Address
	for i := range n {
		all = append(all, devcluster.Address{Name: fmt.Sprintf("infra%d", i+1), Client: clients[i], Peer: peers[i]})
	}
	return all, nil
}

// checkFree returns an error if a port is in use. The affected member would fail anyway, but the others might mistake
// the process on that port for it.
func checkFree(all []devcluster.Address) error {
	for _, a := range all {
		for _, port := range []int{a.Client, a.Peer} {
			l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
			if err != nil {
				return fmt.Errorf("%w: if another cluster uses the port, choose another one with --port", err)
			}
			l.Close()
		}
	}
	return nil
}

// shape describes the cluster that a directory belongs to. It cannot change, because
// the members keep each other's ports in their data.
type shape struct {
	Nodes int `json:"nodes"`
	Port  int `json:"port"`
}

// openDir creates the directory of a cluster, or checks that it belongs to this one.
func openDir(dir string, want shape) error {
	name := filepath.Join(dir, "dev.json")
	text, err := os.ReadFile(name)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("--data-dir: %w", err)
		}
		text, _ = json.Marshal(want) // cannot fail for two numbers
		return os.WriteFile(name, append(text, '\n'), 0o600)
	}
	if err != nil {
		return fmt.Errorf("--data-dir: %w", err)
	}
	var have shape
	if err := json.Unmarshal(text, &have); err != nil {
		return fmt.Errorf("--data-dir: read %s: %w", name, err)
	}
	if have != want {
		return fmt.Errorf("%s holds the data of a cluster with --nodes %d --port %d: use these flags, or another --data-dir", dir, have.Nodes, have.Port)
	}
	return nil
}
