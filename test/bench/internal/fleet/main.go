// Command fleet plays many machines, each with its own connections, until it is killed. It prints "started" once all of them
// run, and "applied VALUE" once all have seen that value of /app/pool.
//
// It imports nothing of kvorum but the package client, so that it can also be built with an earlier release.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/client"
)

// lifetime ends a fleet that its benchmark has failed to kill.
const lifetime = time.Hour

func main() {
	kind := flag.String("kind", "client", "client, plain or poller")
	size := flag.Int("machines", 100, "number of machines")
	first := flag.Int("first", 0, "number of the first machine that this process plays")
	count := flag.Int("count", 0, "number of machines that this process plays; default: all")
	together := flag.Int("together", 20, "number of machines that start at the same time")
	endpoints := flag.String("endpoints", "", "URLs, separated by commas")
	cert := flag.String("cert", "", "certificate of both the servers and the machines")
	key := flag.String("key", "", "key of that certificate")
	flag.Parse()

	slog.SetLogLoggerLevel(slog.LevelError) // the benchmark reads the whole output many times a second
	start := kinds[*kind]
	if start == nil {
		log.Fatalf("unknown kind %q", *kind)
	}
	cfg := client.Config{Endpoints: strings.Split(*endpoints, ","), Logger: zap.NewNop(), DialKeepAliveTime: 10 * time.Second}
	if *cert != "" {
		pair, err := tls.LoadX509KeyPair(*cert, *key)
		if err != nil {
			log.Fatal(err)
		}
		cfg.TLS = &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
		cfg.TLS.RootCAs.AddCert(pair.Leaf)
	}

	ctx, cancel := context.WithTimeout(context.Background(), lifetime)
	defer cancel()
	f := &fleet{size: *size, played: cmp.Or(*count, *size), config: cfg, applied: map[string]int{}}
	var starts errgroup.Group
	starts.SetLimit(*together)
	for i := range f.played {
		starts.Go(func() error { return start(&machine{fleet: f, number: *first + i}, ctx) })
	}
	if err := starts.Wait(); err != nil {
		log.Fatal(err)
	}
	fmt.Println("started")
	<-ctx.Done()
}

type fleet struct {
	// Immutable.
	size   int
	played int // by this process
	config client.Config

	mu      sync.Mutex
	applied map[string]int // the number of machines, by value
}

func (f *fleet) count(value string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.applied[value]++; f.applied[value] == f.played {
		fmt.Println("applied", value)
	}
}
