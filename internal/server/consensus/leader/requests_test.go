package leader

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/requestid"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestRequests_ExpireAfterTheRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, err := state.Open(state.Options{Memory: state.NewMemory()})
		if err == nil {
			err = m.Bootstrap(state.Genesis{Cluster: 1, Format: state.Format, Index: 1, Term: 1, Members: []state.Member{{ID: 1}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		propose := func(_ context.Context, c state.Command) error {
			encoded, _ := c.Append(nil)
			_, err := m.Apply([]state.Entry{{Index: m.View().Index + 1, Term: 1, Commands: [][]byte{encoded}}})
			return err
		}
		go func() { _ = Requests{View: m.View, Propose: propose}.Run(t.Context(), 1) }()

		time.Sleep(time.Hour - time.Second)
		put := state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte("a")}}
		put.Identify("id", nil, requestid.Position{})
		if err := propose(t.Context(), put); err != nil {
			t.Fatal(err)
		}
		time.Sleep(requestid.Retention)
		if !state.RequestsOf(m.View()).Has(put.ID) {
			t.Error("the record has expired early")
		}
		time.Sleep(time.Minute)
		if state.RequestsOf(m.View()).Has(put.ID) {
			t.Error("the record has not expired")
		}
		time.Sleep(time.Hour)
		if index := m.View().Index; index != 3 {
			t.Errorf("the leader has proposed %d commands, want 1", index-2)
		}
	})
}
