// This program was written for package client of 0.9.0. Do not adapt it to changes.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/kvorum/kvorum/client"
)

type settings struct{ Pool, Workers, Retries int }

func follow(c *client.Client, subject string) *client.Folder[settings] {
	f, err := client.Follow(context.Background(), c, "/"+subject+"/", &client.FollowOptions[settings]{
		Machine: os.Args[1], Tags: os.Args[1:], CacheFile: os.Args[1] + "-" + subject + ".cache",
		Apply: func(value settings) error {
			fmt.Printf("%s: %v\n", subject, value)
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	return f
}

func main() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	defer follow(c, "app").Close()
	defer follow(c, "db").Close()
	select {}
}
