package resume

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/connect/failover"
)

// member returns its responses, and then ends the stream because it has no leader.
type member struct {
	pb.Watch_WatchClient
	responses []*pb.WatchResponse
	requests  []*pb.WatchRequest
}

func responds(r ...*pb.WatchResponse) *member { return &member{responses: r} }

func (m *member) Send(r *pb.WatchRequest) error {
	m.requests = append(m.requests, r)
	return nil
}

func (m *member) Recv() (r *pb.WatchResponse, _ error) {
	synctest.Wait()
	if len(m.responses) == 0 {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	r, m.responses = m.responses[0], m.responses[1:]
	return r, nil
}

func streamOver(t *testing.T, members ...*member) *Stream {
	open := func(context.Context) (next pb.Watch_WatchClient, _ error) {
		if len(members) == 0 {
			return responds(), nil
		}
		next, members = members[0], members[1:]
		return next, nil
	}
	return Watch(RequireLeader(t.Context()), Options{Open: open, Resumes: failover.Moved, LeaderWait: 5 * time.Second})
}

func drain(s *Stream) (all []*pb.WatchResponse, _ error) {
	for {
		r, err := s.Recv()
		if err != nil {
			return all, err
		}
		all = append(all, r)
	}
}

func notification(id, revision int64) *pb.WatchResponse {
	return &pb.WatchResponse{WatchId: id, Header: &pb.ResponseHeader{Revision: revision}}
}

func created(id, revision int64) *pb.WatchResponse {
	r := notification(id, revision)
	r.Created = true
	return r
}

func event(id, revision int64, fragment bool) *pb.WatchResponse {
	r := notification(id, 99)
	r.Events, r.Fragment = []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: revision}}}, fragment
	return r
}

func TestStream_ContinuesAfterTheLastResponse(t *testing.T) {
	for _, want := range [][]int64{{0, 10, 10, 14, 30, 40}, {5, 4, 4, 14, 30, 40}} { // the members may be old releases of etcd
		synctest.Test(t, func(t *testing.T) {
			members := []*member{
				responds(created(1, 10)),
				responds(created(2, 20), event(2, 14, true)),
				responds(created(3, 20), event(3, 14, true), event(3, 14, false)),
				responds(created(4, 20), event(4, 14, false), notification(4, 30)),
				responds(created(5, 20), notification(5, 40)),
				responds(),
			}
			s, began := streamOver(t, members...), time.Now()
			s.Send(Create(&pb.WatchCreateRequest{StartRevision: want[0]}))
			got, err := drain(s)
			if took := time.Since(began); !errors.Is(err, rpctypes.ErrGRPCNoLeader) || took.Truncate(time.Second) != 5*time.Second {
				t.Errorf("the stream ended with %v after %v", err, took)
			}
			var starts []int64
			for _, m := range members {
				starts = append(starts, m.requests[0].GetCreateRequest().StartRevision)
			}
			if !slices.Equal(starts, want) {
				t.Errorf("the watches started at %v, want %v", starts, want)
			}
			if len(got) != 4 || !got[0].Created || len(got[1].Events) != 2 || got[1].WatchId != got[0].WatchId {
				t.Errorf("got %v, want one confirmation, one whole revision, and two progress notifications", got)
			}
		})
	}
}

func TestStream_CancelsAWatcherWhileItResumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		second, third := responds(created(7, 1), event(7, 2, false), created(8, 1)), responds()
		s := streamOver(t, responds(created(1, 1), created(2, 1)), second, third)
		s.Send(Create(&pb.WatchCreateRequest{}))
		s.Send(Create(&pb.WatchCreateRequest{}))
		for range 3 {
			_, _ = s.Recv()
		}
		s.Send(Cancel(1))
		_, _ = drain(s)
		if len(second.requests) != 3 || second.requests[2].GetCancelRequest().GetWatchId() != 8 {
			t.Errorf("the second member received %v", second.requests)
		}
		if len(third.requests) != 1 {
			t.Errorf("the third member received %v", third.requests)
		}
	})
}

func TestStream_ReportsARejectedResumption(t *testing.T) {
	rejected := func(t *testing.T, cause error) ([]*pb.WatchResponse, error) {
		rejection := &pb.WatchResponse{WatchId: noID, Created: true, Canceled: true, CancelReason: cause.Error()}
		s := streamOver(t, responds(created(3, 1)), responds(rejection))
		s.Send(Create(&pb.WatchCreateRequest{}))
		return drain(s)
	}
	synctest.Test(t, func(t *testing.T) {
		got, _ := rejected(t, rpctypes.ErrGRPCPermissionDenied)
		if len(got) != 2 || got[1].Created || !got[1].Canceled || got[1].WatchId != got[0].WatchId {
			t.Errorf("without the permission: %v", got)
		}
		if _, err := rejected(t, rpctypes.ErrGRPCInvalidAuthToken); !errors.Is(err, rpctypes.ErrGRPCInvalidAuthToken) {
			t.Errorf("with an expired token: %v", err)
		}
	})
}
