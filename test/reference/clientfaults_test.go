package reference

import (
	"context"
	"errors"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
)

// straggler is a client that retries an outdated password of its team. It must never use up the team's login attempts.
type straggler struct {
	*client
	auth pb.AuthClient
}

func startStraggler(c *client) feature {
	return &straggler{c, pb.NewAuthClient(c.connect().ActiveConnection())}
}

func (f *straggler) check(int) {
	for range 5 {
		f.logIn("outdated", rpctypes.ErrAuthFailed)
	}
	f.logIn(passwordOf(f.user), nil)
}

func (f *straggler) logIn(password string, want error) {
	f.retry("log in with "+password, func(ctx context.Context) error {
		_, err := f.auth.Authenticate(ctx, &pb.AuthenticateRequest{Name: f.user, Password: password})
		switch err = rpctypes.Error(err); {
		case errors.Is(err, want):
			return nil
		case err == nil, errors.Is(err, rpctypes.ErrTooManyRequests):
			f.t.Fatalf("a login with %q returns %v, want %v", password, err, want)
		}
		return err
	})
}

func (f *straggler) finish() {}

// freezeDownloads occupies all snapshot slots of a member with clients that stop reading, while the leases age. Another
// snapshot must succeed nevertheless.
func (d *deployment) freezeDownloads() {
	const slots, window = 4, 64 << 10
	d.root.retry("make the snapshot larger than the window", func(ctx context.Context) error {
		_, err := d.store.Put(ctx, "/ballast", strings.Repeat("x", 4*window))
		return err
	})
	s := d.session("operator")
	s.endpoints = s.endpoints[:1]
	frozen := s.connect(grpc.WithStaticStreamWindowSize(window))
	defer frozen.Close()
	for range slots {
		s.retry("begin a download", func(context.Context) error {
			stream, err := pb.NewMaintenanceClient(frozen.ActiveConnection()).Snapshot(s.ctx, &pb.SnapshotRequest{})
			if err == nil {
				_, err = stream.Recv()
			}
			return err
		})
	}
	d.outliveLeases()
	s.retry("download another snapshot", func(ctx context.Context) error {
		response, err := frozen.SnapshotWithVersion(ctx)
		if err != nil {
			return err
		}
		defer response.Snapshot.Close()
		_, err = io.Copy(io.Discard, response.Snapshot)
		return err
	})
}
