package machines

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestList_ExplainsADrainedMachine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(t)
		c := Client{Store: s.Store, Timeout: time.Second}
		var sender Sender
		r := Report{Machine: "m", Prefixes: []string{"/c/"}}
		send := func() {
			t.Helper()
			if err := sender.Send(t.Context(), s.Store, r); err != nil {
				t.Fatal(err)
			}
		}
		explanation := func(c Client) string {
			t.Helper()
			l, err := c.List(t.Context(), "")
			if err != nil || len(l.Machines) != 1 || l.Machines[0].Status != Drained || l.Machines[0].Error != "" {
				t.Fatalf("%+v: %v", l, err)
			}
			return l.Machines[0].Explanation
		}
		want := func(text string) {
			t.Helper()
			if got := explanation(c); got != text {
				t.Errorf("got %q, want %q", got, text)
			}
		}
		send()
		if _, err := c.Drain(t.Context(), services.Drain{Service: Service, ID: r.ID()}); err != nil {
			t.Fatal(err)
		}
		want("")
		time.Sleep(services.DefaultTTL + deadGrace + 2*time.Second)
		want("its heartbeats have stopped")
		r.Error = "secret"
		send()
		want("secret")

		limited := Client{Timeout: time.Second, Store: s.Client(func(call memstore.Call) error {
			switch q := call.Request.(type) {
			case *pb.LeaseTimeToLiveRequest:
				return rpctypes.ErrGRPCNoLeader
			case *pb.TxnRequest:
				if string(q.Success[0].GetRequestRange().GetKey()) == "/c/" {
					return rpctypes.ErrGRPCPermissionDenied
				}
			}
			return call.Execute()
		})}
		if got := explanation(limited); !strings.HasPrefix(got, "its heartbeats were not checked; the update failed") {
			t.Errorf("a user who may not read the keys gets %q", got)
		}
	})
}
