package machines

import (
	"context"
	"errors"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/recipe/services"
)

// deniedInterval is the time between attempts to write a denied copy, while the other copy is permitted.
const deniedInterval = time.Minute

// A Sender writes the copies of one report. Its zero value is ready to use. It is not safe for concurrent use.
type Sender struct {
	authenticated   bool // authentication has been seen enabled
	private, shared copyWriter
}

// NewStatelessSender returns a Sender for a machine whose successive reports may be sent by different processes.
func NewStatelessSender() *Sender {
	unclaimed := copyWriter{last: new(services.Registration)}
	return &Sender{private: unclaimed, shared: unclaimed}
}

// Send stores or renews a report. The caller repeats it every Interval. A denial of only one copy is not an error.
func (s *Sender) Send(ctx context.Context, store coord.Store, r Report) (err error) {
	if !s.authenticated {
		if s.authenticated, err = authEnabled(ctx, store); err != nil {
			return err
		}
	}
	if !s.authenticated {
		return s.shared.send(ctx, store, r.registration())
	}

	r.protected = true
	private := r.registration()
	private.Root = Root + r.Folder()
	privateErr := s.private.sendUnlessDenied(ctx, store, private)
	sharedErr := s.shared.sendUnlessDenied(ctx, store, r.Redacted().registration())
	if !isDenial(privateErr) {
		return privateErr
	}
	if isDenial(sharedErr) {
		s.private.retryAt, s.shared.retryAt = time.Time{}, time.Time{}
	}
	return sharedErr
}

// OnlyShared reports whether the user lacks the permission for the private copy, but may write the shared one.
func (s *Sender) OnlyShared() bool { return !s.private.retryAt.IsZero() }

// Withdraw deletes the report.
func (s *Sender) Withdraw(ctx context.Context, store coord.Store) error {
	return errors.Join(s.private.withdraw(ctx, store), s.shared.withdraw(ctx, store))
}

func isDenial(err error) bool { return coord.Is(err, rpctypes.ErrPermissionDenied) }

func authEnabled(ctx context.Context, store coord.Store) (bool, error) {
	auth := pb.NewAuthClient(store.Conn)
	r, err := auth.AuthStatus(ctx, &pb.AuthStatusRequest{})
	if status.Code(err) == codes.Unimplemented { // etcd 3.4; this call requires root if authentication is enabled
		_, err = auth.RoleList(ctx, &pb.AuthRoleListRequest{})
	}
	if isDenial(err) {
		return true, nil
	}
	return r.GetEnabled(), err
}

// A copyWriter writes one copy of a report.
type copyWriter struct {
	last    *services.Registration // nil before the first attempt
	retryAt time.Time              // zero unless the last attempt was denied
}

func (w *copyWriter) send(ctx context.Context, store coord.Store, r *services.Registration) error {
	if w.last == nil {
		r.Claim = services.NewClaim()
	} else {
		r.Claim = w.last.Claim
	}
	w.last = r
	_, err := services.Heartbeat(ctx, store, r)
	return err
}

func (w *copyWriter) sendUnlessDenied(ctx context.Context, store coord.Store, r *services.Registration) error {
	if time.Now().Before(w.retryAt) {
		return rpctypes.ErrGRPCPermissionDenied
	}
	err := w.send(ctx, store, r)
	w.retryAt = time.Time{}
	if isDenial(err) {
		w.retryAt = time.Now().Add(deniedInterval)
	}
	return err
}

func (w *copyWriter) withdraw(ctx context.Context, store coord.Store) error {
	if w.last == nil || !w.retryAt.IsZero() {
		return nil
	}
	_, err := services.Deregister(ctx, store, w.last)
	return err
}
