// This program follows the folder /app/ with the cache file in its argument, and prints each version that it uses.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/kvorum/kvorum/client"
)

type settings struct {
	Name string
	DB   struct{ Host string }
}

func main() {
	c, err := client.NewFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	_, err = client.Follow(context.Background(), c, "/app/", &client.FollowOptions[settings]{
		Machine: "go", CacheFile: os.Args[1],
		Apply: func(s settings) error {
			fmt.Println("uses", s.Name, s.DB.Host)
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	select {}
}
