package machines

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

func TestSender_TakesPartInRolloutsAfterAuthenticationIsDisabled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(t)
		var enabled atomic.Bool
		enabled.Store(true)
		store := s.Client(func(c memstore.Call) error {
			if r, ok := c.Response.(*pb.AuthStatusResponse); ok {
				r.Enabled = enabled.Load()
			}
			return c.Execute()
		})
		var sender Sender
		for began := time.Now(); time.Since(began) < deniedInterval+Interval; time.Sleep(Interval) {
			if err := sender.Send(t.Context(), store, Report{Machine: "m", Prefixes: []string{"/c/"}, Staged: true}); err != nil {
				t.Fatal(err)
			}
			enabled.Store(false)
		}
		roster, err := Client{Store: store, Timeout: time.Second}.Roster(t.Context(), "/c/")
		if err != nil {
			t.Fatal(err)
		}
		if all := roster.Machines(); len(all) != 1 || !all[0].Staged || !sender.IsOwner() || len(s.Keys(Root)) > 0 {
			t.Errorf("the roster has %+v, and the private copy %q", all, s.Keys(Root))
		}
	})
}
