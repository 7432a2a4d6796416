package cli

import (
	"slices"
	"testing"
)

func TestLocalCAs_AreNotTrustedForAnotherCluster(t *testing.T) {
	const local, remote = "127.0.0.1:2379", "https://192.0.2.1:2379"
	a := &App{Called: "kvorum"}
	root, calls := a.NewRoot(), 0
	a.Hooks.LocalCAs = func(endpoints []string) []string {
		calls++
		if slices.Equal(endpoints, []string{local}) {
			return []string{"ca.crt"}
		}
		return nil
	}
	cfg, err := a.Config(root)
	if err != nil || calls != 0 {
		t.Fatalf("a connection without TLS has caused %d searches for a CA: %v", calls, err)
	}
	if other, err := a.Destination(root, Globals{InsecureTransport: true}, remote); err != nil || other.TLS != nil {
		t.Errorf("the CA of the source is trusted for the destination: %v", err)
	}
	if a.Only(cfg, remote).TLS == nil {
		t.Error("the CA of the local server is not trusted for another member of its cluster")
	}
}
