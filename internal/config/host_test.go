package config

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func TestJoinedMember_ListensOnItsRecordedAddress(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "identity.json"), []byte(`{"host": "10.0.0.2"}`), 0o600); err != nil {
		t.Fatal(err)
	}
	s := new(Server)
	p := newParser(s, nil, "kvorum")
	p.address = func(...string) (string, error) { return "203.0.113.2", nil } // the default route
	if err := p.parse(s, []string{"--data-dir=" + dir, "--join=10.0.0.1:2380", "--advertise-client-urls=http://10.0.0.2:1"}, nil); err != nil {
		t.Fatal(err)
	}
	moved := s.WithDerivedHost("10.0.1.2")
	for one, want := range map[*Server]string{
		s:     "http://10.0.0.2:2380 http://10.0.0.2:2380 http://10.0.0.2:2379,http://localhost:2379 http://10.0.0.2:1",
		moved: "http://10.0.1.2:2380 http://10.0.1.2:2380 http://10.0.1.2:2379,http://localhost:2379 http://10.0.0.2:1",
	} {
		if got := fmt.Sprint(one.ListenPeerURLs, one.InitialAdvertisePeerURLs, one.ListenClientURLs, one.AdvertiseClientURLs); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
