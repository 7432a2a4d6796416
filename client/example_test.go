package client_test

import (
	"context"
	"fmt"
	"log"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/client"
)

func Example() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	if _, err := c.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	response, err := c.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(response.Kvs[0].Value))
	// Output: hello
}

func ExampleClient_Register() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close() // also removes the instance

	ctx := context.Background()
	if _, err := c.Register(ctx, "web", client.Instance{Addr: "10.0.0.1:80", Tags: []string{"eu"}}, nil); err != nil {
		log.Fatal(err)
	}
	instance, err := c.Pick(ctx, "web", "eu")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(instance.Addr)
	// Output: 10.0.0.1:80
}

func ExampleFollow() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx := context.Background()
	if _, err := c.Put(ctx, "/shop/db/max_conns", "20"); err != nil {
		log.Fatal(err)
	}
	type settings struct {
		Timeout time.Duration
		DB      struct{ MaxConns int }
	}
	folder, err := client.Follow(ctx, c, "/shop/", &client.FollowOptions[settings]{Defaults: settings{Timeout: time.Second}})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%+v\n", folder.Get())
	// Output: {Timeout:1s DB:{MaxConns:20}}
}

func ExampleClient_Lock() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	lock, err := c.Lock(context.Background(), "report", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Unlock()
	response, err := c.Txn(lock.Context()).If(lock.Fence()).Then(clientv3.OpPut("/reports/last", "done")).Commit()
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("written under the lock:", response.Succeeded)
	// Output: written under the lock: true
}

func ExampleClient_Campaign() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	leadership, err := c.Campaign(context.Background(), "scheduler", "10.0.0.1:80", nil)
	if err != nil {
		log.Fatal(err)
	}
	defer leadership.Unlock()
	leader, err := c.Leader(leadership.Context(), "scheduler")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(leader)
	// Output: 10.0.0.1:80
}

func ExampleClient_Work() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	if _, err := c.Enqueue(ctx, "mail", []byte("ann@example.com"), nil); err != nil {
		log.Fatal(err)
	}
	err = c.Work(ctx, "mail", func(_ context.Context, job client.Job) error {
		fmt.Printf("attempt %d: %s\n", job.Attempt, job.Body)
		stop() // a real worker continues
		return nil
	}, nil)
	if err != nil {
		log.Fatal(err)
	}
	// Output: attempt 1: ann@example.com
}
