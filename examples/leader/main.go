// Command leader elects one of several candidates as leader, and another one
// when it ends. After an interrupt the leader resigns, and is replaced at once.
// If it is killed, its lease has to expire first.
//
//	leader -name a    # in one terminal
//	leader -name b    # in another one: interrupt or kill either
//
// If the cluster requires users to log in:
//
//	PASSWORD=secret leader -name a -user alice
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/examples/internal/held"
)

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "servers, separated by commas")
	name := flag.String("name", "candidate", "name of the candidate")
	ttl := flag.Int("ttl", 5, "seconds after which a failed leader is replaced")
	user := flag.String("user", "", "user to log in as; the password is the environment variable PASSWORD")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	c, err := clientv3.New(clientv3.Config{
		Endpoints: strings.Split(*endpoints, ","),
		Username:  *user,
		Password:  os.Getenv("PASSWORD"), // other users of the machine can see command lines
	})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	s, err := concurrency.NewSession(c, concurrency.WithTTL(*ttl))
	if err != nil {
		log.Fatal(err)
	}
	election := concurrency.NewElection(s, "election")
	go observe(ctx, election)
	err = lead(ctx, s, election, *name)
	s.Close()
	if err != nil {
		log.Fatal(err)
	}
}

// observe prints each new leader.
func observe(ctx context.Context, election *concurrency.Election) {
	for r := range election.Observe(ctx) {
		fmt.Printf("%s leads since revision %d\n", r.Kvs[0].Value, r.Kvs[0].CreateRevision)
	}
}

// lead campaigns, leads until ctx ends, and resigns.
func lead(ctx context.Context, s *concurrency.Session, election *concurrency.Election, name string) error {
	// Campaign returns when there is no older candidate.
	err := election.Campaign(ctx, name)
	if ctx.Err() != nil {
		return nil // interrupted while waiting; closing the session deletes the key
	}
	if err != nil {
		return err
	}
	leading, stop, err := held.While(context.WithoutCancel(ctx), s.Client(), election.Key(), election.Rev(), s.Lease())
	if err != nil {
		return err
	}
	defer stop()
	// The create revision increases with each leader. Services that a leader
	// uses can reject requests with an outdated one.
	fmt.Printf("I lead, at revision %d\n", election.Rev())

	select {
	case <-ctx.Done():
		resigning, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		return election.Resign(resigning)
	case <-leading.Done():
		fmt.Println("I do not lead any more")
		return context.Cause(leading)
	}
}
