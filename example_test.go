package kvorum_test

import (
	"context"
	"fmt"
	"log"

	"github.com/kvorum/kvorum"
)

func Example() {
	ctx := context.Background()
	server, err := kvorum.Start(ctx, kvorum.Config{Temporary: true})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()

	client := server.Client()
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		log.Fatal(err)
	}
	response, err := client.Get(ctx, "greeting")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(response.Kvs[0].Value))
	// Output: hello
}

// The second server adds itself to the cluster of the first.
func ExampleStart_join() {
	ctx := context.Background()
	first, err := kvorum.Start(ctx, kvorum.Config{Temporary: true, Name: "first"})
	if err != nil {
		log.Fatal(err)
	}
	defer first.Close()
	second, err := kvorum.Start(ctx, kvorum.Config{Temporary: true, Name: "second", Join: first.PeerURLs()})
	if err != nil {
		log.Fatal(err)
	}
	defer second.Close()

	<-second.Ready()
	response, err := second.Client().MemberList(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(response.Members), "members")
	// Output: 2 members
}
