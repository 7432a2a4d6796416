package member

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/consensus/peer"
	"github.com/kvorum/kvorum/internal/server/consensus/replica"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// The log of a member that continues alone has entries that no other member has. If it acknowledged entries of another
// leader before it has removed that one, a quorum would be missing.
func TestForceNew_ConnectsToNoFormerMember(t *testing.T) {
	var mu sync.Mutex
	var channels *[]peer.Channel // of the connections to the other member, since it was opened last
	open := func(fs vfs.FS, fresh bool) *running {
		t.Helper()
		own := new([]peer.Channel)
		mu.Lock()
		channels = own
		mu.Unlock()
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		o := testOptions(fs, fresh, keepFew)
		o.Genesis = Genesis(o.Cluster, []state.Member{{ID: testID, PeerURLs: []string{"http://a"}}, {ID: 0xb, PeerURLs: []string{"http://b"}}})
		o.PeerListener = listener
		o.Peers = &peer.Options{Dial: func(context.Context, string) (net.Conn, error) {
			conn, other := net.Pipe()
			go func() {
				hello := make([]byte, 21) // up to the channel
				if _, err := io.ReadFull(other, hello); err == nil {
					mu.Lock()
					*own = append(*own, peer.Channel(hello[20]))
					mu.Unlock()
				}
				other.Close()
			}()
			return conn, nil
		}}
		if !fresh {
			o.ForceNew = true
			o.MayForce = func(members []state.Member) bool { return len(members) == 2 }
		}
		m, err := Open(o)
		if err != nil {
			t.Fatal(err)
		}
		return start(m)
	}
	connected := func() (any bool) {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range *channels {
			any = any || c != peer.None
		}
		return any
	}

	fs := vfs.NewMem()
	r := open(fs, true)
	wait.For(t, "it connects to the other member", connected)
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}
	r = open(fs, false)
	wait.For(t, "it leads a cluster of one", func() bool {
		return r.replica.Status().Role == replica.Leader && len(r.View().Members()) == 1 && len(r.peers.Status()) == 0
	})
	if connected() {
		t.Error("it has connected to the member that it removes")
	}
	if err := r.shutdown(); err != nil {
		t.Fatal(err)
	}
}
