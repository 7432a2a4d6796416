// Greeter is the service of docs/guides/go.md: go run ./examples/greeter 127.0.0.1:8000
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

type settings struct{ Greeting string }

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c := must(client.NewFromEnv())
	defer c.Close()
	config := must(client.Follow(ctx, c, "/greeter/config/", &client.FollowOptions[settings]{CacheFile: "greeter.cache"}))

	mux := http.NewServeMux()
	mux.HandleFunc("POST /{name}", func(w http.ResponseWriter, r *http.Request) {
		if _, err := c.Enqueue(r.Context(), "greeter", []byte(r.PathValue("name")), nil); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		} else if all, err := c.Resolve(r.Context(), "greeter"); err == nil {
			fmt.Fprintf(w, "queued; instances: %d\n", len(all))
		}
	})
	go func() { log.Fatal(http.ListenAndServe(os.Args[1], mux)) }()
	must(c.Register(ctx, "greeter", client.Instance{Addr: os.Args[1]}, nil))

	greet := func(ctx context.Context, job client.Job) error {
		lock, err := c.Lock(ctx, "greeter", nil)
		if err != nil {
			return err
		}
		defer lock.Unlock()
		put := clientv3.OpPut("/greeter/last", fmt.Sprintf("%s, %s", config.Get().Greeting, job.Body))
		r, err := c.Txn(lock.Context()).If(lock.Fence()).Then(put).Commit()
		if err == nil && !r.Succeeded {
			return client.ErrLost
		}
		return err
	}
	if err := c.Work(ctx, "greeter", greet, nil); err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
