// This program was written for package client of 0.8.0. Do not adapt it to changes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/kvorum/kvorum/client"
)

type database struct{ Host string }

type settings struct {
	Login  bool
	Pool   int
	Server struct{ Port int }
	Labels map[string]string
	DB     database
}

func follow[T any](c *client.Client, subject, prefix string, defaults T) {
	_, err := client.Follow(context.Background(), c, prefix, &client.FollowOptions[T]{
		Defaults: defaults, Machine: os.Args[1], Tags: os.Args[1:], ApplyTimeout: time.Minute, HealthTimeout: time.Minute,
		ApplyContext: func(ctx context.Context, value T) error {
			fmt.Printf("%s: %v\n", subject, value)
			return ctx.Err()
		},
		Health: func(ctx context.Context) error { return ctx.Err() },
	})
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	follow(c, "app", "/app/", settings{Pool: 7})
	follow(c, "db", "/app/db/", database{})
	select {}
}
