package kv

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// leaderlessWatcher gives each watch one response of a script, and then ends it as a member without a leader does.
type leaderlessWatcher struct {
	clientv3.Watcher
	script []clientv3.WatchResponse
	starts []int64 // the revisions that the watches have requested
}

func (w *leaderlessWatcher) Watch(_ context.Context, key string, opts ...clientv3.OpOption) clientv3.WatchChan {
	responses := make(chan clientv3.WatchResponse, 2)
	if len(w.starts) < len(w.script) {
		responses <- w.script[len(w.starts)]
	}
	responses <- clientv3.WatchResponse{Canceled: true, CancelReason: rpctypes.ErrNoLeader.Error()}
	close(responses)
	w.starts = append(w.starts, clientv3.OpGet(key, opts...).Rev())
	return responses
}

func TestResumableWatch_ContinuesAfterTheLastResponse(t *testing.T) {
	at := func(revision int64) *pb.ResponseHeader { return &pb.ResponseHeader{Revision: revision} }
	script := []clientv3.WatchResponse{
		{Header: at(10), Created: true},
		{Header: at(20), Created: true},
		{Header: at(20), Events: []*clientv3.Event{{Kv: &mvccpb.KeyValue{ModRevision: 14}}}},
		{Header: at(30)}, // progress
	}
	for _, want := range [][]int64{{0, 11, 11, 15, 31}, {5, 5, 5, 15, 31}} {
		synctest.Test(t, func(t *testing.T) {
			watcher := &leaderlessWatcher{script: script}
			request := watchRequest{key: "k", opts: []clientv3.OpOption{clientv3.WithRev(want[0])}}
			hasQuorum := func() bool { return len(watcher.starts) <= len(script) }
			got := slices.Collect(resumableWatch(t.Context(), watcher, request, hasQuorum))
			if !slices.Equal(watcher.starts, want) {
				t.Errorf("the watches started at %v, want %v", watcher.starts, want)
			}
			if len(got) != 3 || len(got[0].Events) != 1 || !got[1].IsProgressNotify() || !errors.Is(got[2].Err(), rpctypes.ErrNoLeader) {
				t.Errorf("got %v, want the event, the progress, and the error after the quorum is lost", got)
			}
		})
	}
}
