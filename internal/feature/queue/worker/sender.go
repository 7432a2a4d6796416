package worker

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// markAgeMax is how long a mark is used. It bounds the history that a search has to read in vain.
const markAgeMax = time.Second

var errCannotSearch = status.Error(codes.Unavailable, "kvorum: this server cannot tell whether an earlier attempt has added the job")

// A sender makes the attempts of one enqueue request.
//
// A request ID does not outlast a cutover, so each job also has a key. Storing that below ids/ costs a write, a share of a lease, and a
// deletion. But a generated key is needed only if a cutover follows an attempt whose outcome is unknown. So a busy producer marks its
// generated keys as automatic, and they become a field of the job's record:
//
//  1. A recent response has had a mark, which proves that the cluster supports this. Without one, the keys are stored as usual.
//  2. All attempts have the position of that mark. The cluster thus either recognizes the request ID, or knows that it is new, or rejects
//     the attempt as too old (R6, R7).
//  3. After that rejection, the attempts get new positions, and ask the member to search the history since the mark's revision.
type sender struct {
	conn    *cluster.Conn
	id      string
	request *queuepb.PutRequest // is replaced instead of changed, since a hedged attempt may still read it

	mark      *cluster.Mark // nil if no job is automatic
	hasFailed bool          // an attempt with automatic jobs may have been executed
}

// newSender takes over a request. needsKey says for each job whether its key must be stored below ids/.
func newSender(conn *cluster.Conn, id string, r *queuepb.PutRequest, needsKey ...bool) *sender {
	s := &sender{conn: conn, id: id, request: r}
	if mark := conn.Mark.Load(); mark != nil && time.Since(mark.Received) < markAgeMax {
		for i, job := range jobsOf(r) {
			if !needsKey[i] {
				job.Automatic, s.mark = true, mark
			}
		}
	}
	return s
}

func jobsOf(r *queuepb.PutRequest) []*queuepb.Job {
	if r.Job != nil {
		return []*queuepb.Job{r.Job}
	}
	return r.Jobs
}

// send makes one attempt. If queue.NeedsSingles holds for its error, no job is automatic any longer.
func (s *sender) send(ctx context.Context) (*queuepb.PutResponse, error) {
	id, isPinned := queue.RequestID{Text: s.id}, s.mark != nil && s.request.SearchAfter == 0
	if isPinned {
		id.Position = s.mark.Position.String()
	}
	r, err := queue.Send(ctx, s.conn.Store, s.request, id)
	if err == nil {
		s.conn.Mark.Store(markOf(r.Mark))
	}
	if err == nil || s.mark == nil {
		return r, err
	}

	switch isTooOld := kvstore.Is(err, fault.AttemptTooOld); {
	case !s.hasFailed && (isTooOld || queue.NeedsSingles(err)):
		s.request, s.mark = proto.CloneOf(s.request), nil
		for _, job := range jobsOf(s.request) {
			job.Automatic = false
		}
		return s.send(ctx)
	case isTooOld && isPinned:
		s.request = &queuepb.PutRequest{Queue: s.request.Queue, Job: s.request.Job, Jobs: s.request.Jobs, SearchAfter: s.mark.Revision}
		return s.send(ctx)
	case queue.NeedsSingles(err):
		return nil, errCannotSearch
	}
	s.hasFailed = true
	return nil, err
}

// markOf returns nil unless a mark is complete.
func markOf(m *queuepb.Mark) *cluster.Mark {
	if m.GetHistory() == 0 || m.Revision == 0 {
		return nil
	}
	return &cluster.Mark{Position: requestid.Position{History: m.History, Offset: m.Offset}, Revision: m.Revision, Received: time.Now()}
}
