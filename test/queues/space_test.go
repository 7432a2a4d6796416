package queues

import (
	"context"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestWork_OutlastsAFullStore(t *testing.T) {
	for name, o := range map[string]cluster.Options{"direct": {}, "proxy": {Proxy: true}} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
				u, ctx := c.User(), within(t)
				u.RunAll("enqueue mail long", "enqueue mail short")
				started, lost := make(chan struct{}), make(chan error, 1)
				handle := func(ctx context.Context, j client.Job) error {
					if string(j.Body) == "long" && j.Attempt == 1 {
						close(started)
						<-ctx.Done()
						lost <- context.Cause(ctx)
					}
					return ctx.Err()
				}
				p := u.Client()
				defer cluster.KeepRunning(t, "the worker", func(ctx context.Context) error { return p.Work(ctx, "mail", handle, nil) })()
				<-started

				alarm := &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE, MemberID: 1}
				must(t, errorOf(pb.NewMaintenanceClient(u.Conn()).Alarm(ctx, alarm)))
				late := u.Client() // this one meets the alarm with a take
				defer cluster.KeepRunning(t, "the second worker", func(ctx context.Context) error { return late.Work(ctx, "mail", handle, nil) })()
				if cause := <-lost; !strings.Contains(cause.Error(), noSpace) {
					t.Errorf("the job was stopped with %v", cause)
				}
				time.Sleep(time.Minute)

				u.Run("alarm disarm")
				u.Await("GET queues/mail", `"waiting":0,"claimed":0,"delayed":0,"dead":0,`)
			})
		})
	}
}
