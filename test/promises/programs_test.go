//go:build process

package promises_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/kvorumtest"
)

// The programs in this file were written for 0b320a4, with everything that packages kvorum and
// kvorumtest had then. Do not adapt them to changes.

func Example() {
	ctx := context.Background()
	server, err := kvorum.Start(ctx, kvorum.Config{}) // in a temporary directory
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()

	client := server.Client()
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	response, err := client.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(response.Kvs[0].Value))
	// Output: hello
}

func TestPrograms_Server(t *testing.T) {
	ctx := t.Context()
	dir, dialled := t.TempDir(), make(chan struct{}, 1000)
	first, err := kvorum.Start(ctx, kvorum.Config{
		Name: "first", DataDir: dir, Logger: slog.New(slog.DiscardHandler),
		ListenClientURLs: []string{"http://127.0.0.1:0"}, ListenPeerURLs: []string{"http://127.0.0.1:0"},
		Flags: []string{"--snapshot-count=100", "--enable-v2"},
		DialPeer: func(ctx context.Context, network, address string) (net.Conn, error) {
			select {
			case dialled <- struct{}{}:
			default:
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	second, err := kvorum.Start(ctx, kvorum.Config{Name: "second", Join: first.PeerURLs()})
	if err != nil {
		t.Fatal(err)
	}
	<-second.Ready()
	<-dialled
	if response, err := second.Client().MemberList(ctx); err != nil || len(response.Members) != 2 || len(first.ClientURLs()) != 1 {
		t.Errorf("%v, %v", response, err)
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
	<-second.Done()
	if err := second.Wait(); err != nil {
		t.Error(err)
	}
	if err := first.Close(); err != nil {
		t.Error(err)
	}
}

func TestPrograms_Cluster(t *testing.T) {
	ctx := t.Context()
	cluster := kvorumtest.Start(t, 3, "--snapshot-count=100")
	put := func(value string) {
		t.Helper()
		if _, err := cluster.Client().Put(ctx, "a", value); err != nil {
			t.Fatal(err)
		}
	}
	put("1")
	leader := cluster.Leader()
	cluster.Kill(leader)
	cluster.Leader() // waits for a new one
	put("2")
	cluster.Restart(leader)
	cluster.Partition(leader)
	if _, err := cluster.Server(cluster.Leader()).Client().Put(ctx, "a", "3"); err != nil {
		t.Fatal(err)
	}
	cluster.Heal()
	cluster.Stop(leader)
	cluster.Restart(leader)
	r, err := cluster.Server(leader).Client().Get(ctx, "a")
	if err != nil || string(r.Kvs[0].Value) != "3" || len(cluster.Endpoints()) != 3 {
		t.Errorf("%v, %v", r, err)
	}
}
