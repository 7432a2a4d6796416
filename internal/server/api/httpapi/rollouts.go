package httpapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// The limits on the rollouts that one member runs. Each holds its folder and the reports of its machines in memory, so they do
// not share the much larger reserve of the long polls.
const (
	rolloutsMax      = 16
	rolloutsReserved = 32 // further ones, for users that run fewer than rolloutsPerUser (G11)
	rolloutsPerUser  = 4
)

// rollouts runs the publishers of staged releases, which outlast their requests. Each calls the store with the
// credentials of its request, so it has the permissions and quotas of that user, as kvorum apply would.
type rollouts struct {
	slots  *route.WaitKind
	starts chan func(context.Context)

	running atomic.Int32
}

func newRollouts() *rollouts {
	host := route.Host{Waits: &route.Waits{Reserve: rolloutsReserved, Little: rolloutsPerUser}}
	full := kvstore.Errorf(http.StatusTooManyRequests,
		"this member already runs %d rollouts: wait for one to end, or use another member or kvorum apply", rolloutsMax)
	return &rollouts{slots: host.WaitKind(rolloutsMax, full), starts: make(chan func(context.Context))}
}

// run runs the publishers until ctx ends.
func (ro *rollouts) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		select {
		case publish := <-ro.starts:
			wg.Go(func() { publish(ctx) })
		case <-ctx.Done():
			return
		}
	}
}

// start publishes a proposal, and returns once its first stage has begun. Later results are in the release's record.
func (ro *rollouts) start(request context.Context, f publisher.Folder, p publisher.Proposal) (none publisher.Result, err error) {
	done, err := ro.slots.Admit(f.Store)
	if err != nil {
		return none, err
	}
	type outcome struct {
		result publisher.Result
		err    error
	}
	outcomes := make(chan outcome, 2) // the start and the end; the request takes the first
	p.Started = func(r publisher.Result) { outcomes <- outcome{result: r} }
	publish := func(member context.Context) {
		defer done()
		ro.running.Add(1)
		defer ro.running.Add(-1)
		f.Store = kvstore.NewStore(connUntil{f.Store.Conn, member})
		result, err := f.Publish(member, p)
		outcomes <- outcome{result, err}
	}
	select {
	case ro.starts <- publish:
	case <-request.Done():
		done()
		return none, request.Err()
	}
	select {
	case o := <-outcomes:
		return o.result, o.err
	case <-request.Done():
		return none, request.Err()
	}
}

// authorizer returns the publisher.Proposal.Authorize of a request. The store checks the credentials of each call, but a waiting
// rollout does not write the folder, and has no connection that the revocation of a certificate could close.
func (m *member) authorizer(connection *tls.ConnectionState, user string, changes []plan.Change) func() error {
	return func() error {
		if connection != nil && len(connection.VerifiedChains) > 0 {
			if err := m.options.CheckRevoked(connection.VerifiedChains); err != nil {
				return err
			}
		}
		view := m.backend.View()
		access := view.Access(state.Principal{User: user, Revision: uint64(view.Users().Revision())})
		for _, c := range changes {
			if access.Write([]byte(c.Key), nil) != nil {
				return fmt.Errorf("its author may no longer write the key %.200q", c.Key)
			}
		}
		return nil
	}
}

var errMemberStopping = errors.New("the member is stopping")

// connUntil is a connection whose calls fail for good once a context has ended. An interrupted publisher would otherwise
// retry its last writes, and delay the shutdown of the member that has to serve them. Its lease expires instead.
type connUntil struct {
	grpc.ClientConnInterface
	lifetime context.Context
}

func (c connUntil) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	if c.lifetime.Err() != nil {
		return errMemberStopping
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.lifetime, cancel)()
	return c.ClientConnInterface.Invoke(ctx, method, in, out, o...)
}
