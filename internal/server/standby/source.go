package standby

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/transport/grpcdial"
)

// source is a connection to the followed cluster. Its methods end after requestTimeout, except
// those that transfer much.
type source struct {
	client *clientv3.Client
}

// connect returns a client that ends with ctx. It logs in, which may take requestTimeout.
func (f *Follower) connect(ctx context.Context, c clientv3.Config) (*source, error) {
	c.Context, c.Logger = ctx, zap.NewNop()
	c.DialOptions = append([]grpc.DialOption{
		grpc.WithContextDialer(grpcdial.Func(f.dialer.Load())), grpc.WithChainStreamInterceptor(overlapWatches),
	}, c.DialOptions...)
	if len(c.Endpoints) > 1 {
		c.DialOptions = append(c.DialOptions, grpc.WithChainUnaryInterceptor(requestHandBack))
	}
	c.DialTimeout = requestTimeout
	c.DialKeepAliveTime, c.DialKeepAliveTimeout = 10*time.Second, requestTimeout // without it, a lost machine is noticed after minutes
	client, err := f.o.NewClient(c)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	return &source{client}, nil
}

// requestHandBack announces that the client has other endpoints. Otherwise a member of the source that is cut off may hold a call
// for most of requestTimeout, in case it is the only one. etcd ignores the header.
func requestHandBack(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, o ...grpc.CallOption) error {
	return invoke(metadata.AppendToOutgoingContext(ctx, extension.HandBackHeader, "true"), method, in, out, conn, o...)
}

func (s *source) close() { s.client.Close() }

// anyKey is a key for requests that need one but are not about keys.
const anyKey = "\x00"

// revision returns the last revision and the ID of the cluster.
func (s *source) revision(ctx context.Context) (state.Revision, uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := s.client.Get(ctx, anyKey, clientv3.WithCountOnly())
	if err != nil {
		return 0, 0, fmt.Errorf("read the revision: %w", err)
	}
	return state.Revision(r.Header.Revision), r.Header.ClusterId, nil
}

// readable reports whether a revision is not compacted.
func (s *source) readable(ctx context.Context, at state.Revision) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := s.client.Get(ctx, anyKey, clientv3.WithCountOnly(), clientv3.WithRev(int64(at)))
	if errors.Is(err, rpctypes.ErrCompacted) {
		return false, nil
	}
	return err == nil, err
}

// leases returns the IDs of all leases.
func (s *source) leases(ctx context.Context) (map[state.LeaseID]bool, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := s.client.Leases(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the leases: %w", err)
	}
	ids := make(map[state.LeaseID]bool, len(r.Leases))
	for _, l := range r.Leases {
		ids[state.LeaseID(l.ID)] = true
	}
	return ids, nil
}

// ttl returns the granted TTL of a lease, or 0 if it does not exist.
func (s *source) ttl(ctx context.Context, id state.LeaseID) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := s.client.TimeToLive(ctx, clientv3.LeaseID(id))
	if err != nil {
		return 0, fmt.Errorf("read the TTL of lease %x: %w", uint64(id), err)
	}
	if r.TTL < 0 {
		return 0, nil
	}
	return max(1, r.GrantedTTL), nil
}

// leaseQueries is how many leases are requested at the same time. With a round trip of 100 ms, it allows 5,000 a second.
const leaseQueries = 512

// ttls is ttl for many leases.
func (s *source) ttls(ctx context.Context, ids []state.LeaseID) ([]int64, error) {
	ttls := make([]int64, len(ids))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(leaseQueries)
	for i, id := range ids {
		g.Go(func() (err error) {
			ttls[i], err = s.ttl(ctx, id)
			return err
		})
	}
	return ttls, g.Wait()
}

// users returns whether authentication is enabled, and the revision of users and roles. ok is
// false for etcd 3.4, which does not tell them.
func (s *source) users(ctx context.Context) (enabled bool, revision uint64, ok bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	r, err := s.client.AuthStatus(ctx)
	if status.Code(err) == codes.Unimplemented {
		return false, 0, false, nil
	}
	if err != nil {
		return false, 0, false, fmt.Errorf("read the revision of users: %w", err)
	}
	return r.Enabled, r.AuthRevision, true, nil
}

// stopWrites makes the source refuse all changes of keys and leases. When it returns, the last
// one has a revision.
func (s *source) stopWrites(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err := pb.NewMaintenanceClient(s.client.ActiveConnection()).Alarm(ctx, &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_CORRUPT,
	})
	if err != nil {
		return fmt.Errorf("stop the writes: %w", err)
	}
	return nil
}

// snapshot returns a snapshot of the source in a file without a name, which the caller closes.
func (s *source) snapshot(ctx context.Context, dir string) (_ *os.File, _ *etcdfile.File, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	from, err := s.client.Snapshot(ctx)
	if err != nil {
		return nil, nil, fmt.Errorf("request a snapshot: %w", err)
	}
	defer from.Close()
	file, err := os.CreateTemp(dir, "followed-*.db")
	if err != nil {
		return nil, nil, err
	}
	defer func() {
		if err != nil {
			file.Close()
		}
	}()
	if err := os.Remove(file.Name()); err != nil {
		return nil, nil, err
	}
	size, err := io.Copy(file, from)
	if err != nil {
		return nil, nil, fmt.Errorf("receive a snapshot: %w", err)
	}
	content, err := etcdfile.Open(file, size)
	if err == nil {
		err = content.CheckHash(&etcdfile.Observed{From: file, Report: func(int64) error { return ctx.Err() }})
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read a snapshot: %w", err)
	}
	return file, content, nil
}
