package machines

import (
	"cmp"
	"context"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
)

// deniedInterval is the time between attempts to write a denied copy, while the other copy is permitted. It is also the
// time between the checks that authentication is still enabled.
const deniedInterval = time.Minute

// A Sender writes the copies of one report. Its zero value is ready to use. It is not safe for concurrent use.
type Sender struct {
	// MayRead, if not nil, returns false if the user certainly may not read the keys with a prefix. The shared copy is then
	// skipped while the private one is permitted, so that the audit log has no denial for it.
	MayRead func(ctx context.Context, prefix string) bool

	authenticated   time.Time // when authentication was last seen enabled; zero if it is disabled
	private, shared copyWriter
}

// NewStatelessSender returns a Sender for one request of a process that keeps no connection. token identifies the
// process. If it is empty, the first request of a process is all that distinguishes it from its predecessor.
//
// Another request may withdraw the report meanwhile. So once the sender has stored it, Send returns services.ErrWithdrawn instead
// of creating it again.
func NewStatelessSender(token string, isFirst bool) *Sender {
	w := copyWriter{claim: func(r *services.Registration) *services.Claim {
		switch {
		case token != "":
			return services.ClaimOf(r, token, isFirst)
		case isFirst:
			return services.NewClaim()
		}
		return nil
	}}
	return &Sender{private: w, shared: w}
}

// Send stores or renews a report. The caller repeats it every Interval. A denial of only one copy is not an error.
func (s *Sender) Send(ctx context.Context, store kvstore.Store, r Report) error {
	if err := s.checkAuthentication(ctx, store); err != nil {
		return err
	}
	s.private.standing, s.shared.standing = nil, nil
	return s.write(ctx, store, r)
}

// Amend is Send for a caller whose heartbeats renew Holdings, and have confirmed them and IsCurrent.
func (s *Sender) Amend(ctx context.Context, store kvstore.Store, r Report) error {
	if r.HasFailed() { // authentication may have been enabled since (MA2)
		return s.Send(ctx, store, r)
	}
	return s.write(ctx, store, r)
}

// Renew renews the report of the last Send by one heartbeat, which the member may delay to combine it with others. If it returns
// false, the caller must call Send, which also reports any error.
func (s *Sender) Renew(ctx context.Context, store kvstore.Store) bool {
	request := &heartbeatpb.Request{Holdings: s.Holdings(), Periodic: true}
	if len(request.Holdings) == 0 {
		return false
	}
	r, _ := heartbeatpb.NewHeartbeatsClient(store.Conn).Send(ctx, request)
	return r.Confirms() && !slices.Contains(r.Intact, false) && s.IsCurrent(r.Authentication)
}

// HasFailed reports whether the report contains an error.
func (r Report) HasFailed() bool { return r.Error != "" || r.Trial.Error != "" }

func (s *Sender) write(ctx context.Context, store kvstore.Store, r Report) error {
	if s.authenticated.IsZero() {
		return s.shared.markTwin(ctx, store, s.shared.send(ctx, store, r.registration()))
	}

	r.protected = true
	private := r.registration()
	private.Root = Root + r.Folder()
	privateErr := s.private.sendUnlessDenied(ctx, store, private)
	if privateErr == nil || services.InUse(privateErr) {
		s.predictSharedDenial(ctx)
	}
	sharedErr := s.shared.sendUnlessDenied(ctx, store, r.Redacted().registration())
	if !isDenial(privateErr) {
		return s.private.markTwin(ctx, store, privateErr)
	}
	if isDenial(sharedErr) {
		s.private.retryAt, s.shared.retryAt = time.Time{}, time.Time{}
	}
	return s.shared.markTwin(ctx, store, sharedErr)
}

// predictSharedDenial postpones the next attempt to write the shared copy, as a denial would, if it is due and cannot succeed.
func (s *Sender) predictSharedDenial(ctx context.Context) {
	w := &s.shared
	wasPermitted := w.last != nil && w.retryAt.IsZero()
	if s.MayRead != nil && !wasPermitted && !time.Now().Before(w.retryAt) && !s.MayRead(ctx, services.Prefix+Service+"/") {
		w.retryAt = time.Now().Add(deniedInterval)
	}
}

// checkAuthentication updates s.authenticated. Once it is disabled, it withdraws the private copy, which would hide the
// shared one.
func (s *Sender) checkAuthentication(ctx context.Context, store kvstore.Store) error {
	if !s.authenticated.IsZero() && time.Since(s.authenticated) < deniedInterval {
		return nil
	}
	switch enabled, err := authEnabled(ctx, store); {
	case err != nil:
		return err
	case enabled:
		s.authenticated = time.Now()
	case !s.authenticated.IsZero():
		if err := s.private.withdraw(ctx, store); err != nil {
			return err
		}
		s.authenticated, s.private = time.Time{}, copyWriter{claim: s.private.claim}
	}
	return nil
}

// Holdings returns the copies as a successful Send has left them. While they are intact and IsCurrent is true, renewing their
// leases has the effect of repeating that Send.
func (s *Sender) Holdings() (all []*heartbeatpb.Holding) {
	for _, w := range []*copyWriter{&s.private, &s.shared} {
		if w.standing != nil {
			all = append(all, w.standing.Holding)
		}
	}
	return all
}

// IsCurrent reports whether the last Send has written the copies that are due, given whether authentication is enabled.
func (s *Sender) IsCurrent(authentication bool) bool {
	if authentication == s.authenticated.IsZero() {
		return false
	}
	return s.shared.isCurrent() && (!authentication || s.private.isCurrent())
}

// IsOwner reports whether the process alone owns the copy that steers rollouts, after a Send that has succeeded or has
// found the report in use.
func (s *Sender) IsOwner() bool {
	w := &s.private
	if s.authenticated.IsZero() {
		w = &s.shared
	}
	return w.last != nil && !s.OnlyShared() && !w.last.Claim.IsContested()
}

// OnlyShared reports whether the user lacks the permission for the private copy, but may write the shared one.
func (s *Sender) OnlyShared() bool { return !s.private.retryAt.IsZero() }

// Withdraw deletes the report.
func (s *Sender) Withdraw(ctx context.Context, store kvstore.Store) error {
	return cmp.Or(s.private.withdraw(ctx, store), s.shared.withdraw(ctx, store))
}

func isDenial(err error) bool { return kvstore.Is(err, rpctypes.ErrPermissionDenied) }

func authEnabled(ctx context.Context, store kvstore.Store) (bool, error) {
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
	claim func(*services.Registration) *services.Claim // nil: the process keeps one claim

	last     *services.Registration // nil before the first attempt
	mark     *services.Registration // nil unless the process is a twin
	standing *services.Standing     // nil unless the last attempt has succeeded
	storedAt int64                  // with claim: a revision at which this writer had stored the copy
	retryAt  time.Time              // zero unless the last attempt was denied
}

func (w *copyWriter) send(ctx context.Context, store kvstore.Store, r *services.Registration) error {
	switch {
	case w.claim != nil:
		r.Claim, r.Renews = w.claim(r), w.storedAt
	case w.last == nil:
		r.Claim = services.NewClaim()
	default:
		r.Claim = w.last.Claim
	}
	w.last = r
	result, err := services.Amend(ctx, store, r, w.standing)
	w.standing = result.Standing
	if err == nil && w.claim != nil {
		w.storedAt = w.standing.Revision()
	}
	return err
}

func (w *copyWriter) isCurrent() bool { return w.standing != nil || time.Now().Before(w.retryAt) }

// markTwin renews or removes the mark, given the result of sending the report, and returns that result. All twins share
// one mark, which has no claim.
func (w *copyWriter) markTwin(ctx context.Context, store kvstore.Store, result error) error {
	if services.InUse(result) {
		w.mark = &services.Registration{
			Root: w.last.Root, Service: Service, ID: w.last.ID + twinSuffix, Weight: w.last.Weight, TTL: w.last.TTL,
		}
		_, _ = services.Heartbeat(ctx, store, w.mark) // the next report repeats it
	} else if result == nil {
		w.unmark(ctx, store)
	}
	return result
}

func (w *copyWriter) unmark(ctx context.Context, store kvstore.Store) {
	if w.mark != nil {
		_, _ = services.Deregister(ctx, store, w.mark) // otherwise it falls silent
		w.mark = nil
	}
}

func (w *copyWriter) sendUnlessDenied(ctx context.Context, store kvstore.Store, r *services.Registration) error {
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

func (w *copyWriter) withdraw(ctx context.Context, store kvstore.Store) error {
	if w.last == nil || !w.retryAt.IsZero() {
		return nil
	}
	w.unmark(ctx, store)
	_, err := services.Deregister(ctx, store, w.last)
	return err
}
