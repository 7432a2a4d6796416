//go:build process

package reference

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
)

// retryOutdatedPasswords lets a client of each team repeat an outdated password, which must not use up the team's login
// attempts.
func (d *deployment) retryOutdatedPasswords() {
	for _, team := range d.teams {
		s := team.session
		c := s.connect()
		for range 10 {
			s.logIn(c, "outdated", rpctypes.ErrAuthFailed)
		}
		s.logIn(c, passwordOf(s.user), nil)
		c.Close()
	}
}

// logIn sends several logins at once, which would exceed the limit if each took a turn.
func (s *session) logIn(c *clientv3.Client, password string, want error) {
	s.retry("log in with "+password, func(ctx context.Context) error {
		var logins errgroup.Group
		for range 10 {
			logins.Go(func() error {
				if _, err := c.Authenticate(ctx, s.user, password); !errors.Is(err, want) {
					return fmt.Errorf("got %v, want %v", err, want)
				}
				return nil
			})
		}
		return logins.Wait()
	})
}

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
