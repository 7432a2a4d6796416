package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A member with data has a recorded peer address, so it must start on a machine without a default route.
func TestAdvertisedPeers_NoRouteStopsOnlyANewMember(t *testing.T) {
	dir := t.TempDir()
	parse := func() (*Server, error) {
		s := new(Server)
		p := newParser(s, nil, "kvorum")
		p.address = func(...string) (string, error) { return "", errors.New("network is unreachable") }
		return s, p.parse(s, []string{"--data-dir=" + dir, "--listen-peer-urls=http://0.0.0.0:2380"}, nil)
	}
	if _, err := parse(); err == nil || !strings.Contains(err.Error(), "--initial-advertise-peer-urls") {
		t.Errorf("without data: %v, want an error that names the flag to set", err)
	}
	if err := os.WriteFile(filepath.Join(dir, "identity.json"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	s, err := parse()
	if err != nil {
		t.Fatalf("with data: %v", err)
	}
	if got := s.ListenPeerURLs[0].Host; got != "0.0.0.0:2380" {
		t.Errorf("the member listens on %s, want all addresses", got)
	}
}
