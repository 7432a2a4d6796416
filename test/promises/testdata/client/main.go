// This program uses package client as the manual shows. Do not adapt it to changes.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync/atomic"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

type database struct{ Host string }

type settings struct {
	Login  bool
	Pool   int
	Hosts  []string
	Labels map[string]string
	DB     database
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func show(subject string, value any) error {
	_, err := fmt.Printf("%s: %v\n", subject, value)
	return err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	c, machine := must(client.NewFromEnv()), os.Args[1]
	defer c.Close()

	var pool atomic.Int64
	must(client.Follow(ctx, c, "/app/", &client.FollowOptions[settings]{
		Defaults: settings{Hosts: []string{"local"}, Labels: map[string]string{"team": "shop"}},
		Machine:  machine, Tags: []string{machine}, CacheFile: machine + ".cache",
		Apply: func(s settings) error {
			pool.Store(int64(s.Pool))
			return show("app", s)
		},
		Health: func(context.Context) error {
			if pool.Load() > 100 {
				return errors.New("too many connections")
			}
			return nil
		},
	}))
	must(client.Follow(ctx, c, "/app/db/", &client.FollowOptions[database]{
		Machine: machine, Apply: func(d database) error { return show("db", d) },
	}))

	must(c.Register(ctx, "web", client.Instance{ID: machine, Addr: machine + ":80", Tags: []string{machine}}, nil))
	show("picked", must(c.Pick(ctx, "web", machine)).Addr == machine+":80")

	lock := must(c.Lock(ctx, "report", nil))
	show("fenced", must(c.Txn(ctx).If(lock.Fence()).Then(clientv3.OpPut("/report", machine)).Commit()).Succeeded)
	must(0, lock.Unlock())
	leadership := must(c.Campaign(ctx, "scheduler", machine, nil))
	show("leads", must(c.Leader(ctx, "scheduler")) == machine)
	must(0, leadership.Unlock())

	must(c.Enqueue(ctx, machine, []byte("mail"), nil))
	must(0, c.Work(ctx, machine, func(_ context.Context, job client.Job) error { return show("job", string(job.Body)) }, nil))
}
