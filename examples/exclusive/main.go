// Command exclusive runs a command on one machine only: the first client gets
// the lock, and all others print its owner and end. This needs a single
// transaction: put the key if it does not exist, otherwise read it.
//
//	exclusive -name nightly -owner host-a -- sh -c 'echo working; sleep 9'
//	exclusive -name nightly -owner host-b -- echo never     # host-a has it
//
// The command is killed before the lock can pass on, and on Linux also when this
// program is killed. Processes that the command starts are not: "kvorum lock"
// stops those too.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/kvorum/kvorum/examples/internal/held"
)

var attributes *syscall.SysProcAttr // of the command

func main() {
	endpoints := flag.String("endpoints", "127.0.0.1:2379", "servers, separated by commas")
	name := flag.String("name", "job", "name of the lock")
	host, _ := os.Hostname()
	owner := flag.String("owner", host, "owner of the lock")
	flag.Parse()
	if flag.NArg() == 0 {
		log.Fatal("usage: exclusive [flags] -- COMMAND")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	c, err := clientv3.New(clientv3.Config{Endpoints: strings.Split(*endpoints, ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := exclusively(ctx, c, "locks/"+*name, *owner, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

// exclusively runs a command, unless another client holds the key.
func exclusively(ctx context.Context, c *clientv3.Client, key, owner string, command []string) error {
	// The key is attached to a lease: it is deleted 10 s after its owner has
	// failed.
	s, err := concurrency.NewSession(c, concurrency.WithTTL(10))
	if err != nil {
		return err
	}
	defer s.Close() // deletes the key

	r, err := c.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)). // the key does not exist
		Then(clientv3.OpPut(key, owner, clientv3.WithLease(s.Lease()))).
		Else(clientv3.OpGet(key)).
		Commit()
	if err != nil {
		return err
	}
	if !r.Succeeded {
		fmt.Printf("%s has it\n", r.Responses[0].GetResponseRange().Kvs[0].Value)
		return nil
	}

	// The command must end before another client can start its own.
	ctx, stop, err := held.While(ctx, c, key, r.Header.Revision, s.Lease())
	if err != nil {
		return err
	}
	defer stop()
	run := exec.CommandContext(ctx, command[0], command[1:]...)
	run.SysProcAttr = attributes
	run.Stdin, run.Stdout, run.Stderr = os.Stdin, os.Stdout, os.Stderr
	return run.Run()
}
