package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/monitoring/histogram"
)

const (
	standbyRoundTrip = 100 * time.Millisecond
	standbyRate      = 1000 // puts a second, of which every second one first grants a lease
	standbyLagGoal   = 2 * time.Second

	standbyPrefix = "replicated/"
	standbyTTL    = 10 // seconds, so that leases also expire during the measurement
)

// distantStandby measures how far a standby in another region is behind its source.
func distantStandby() *section {
	return &section{
		Name: "data-standby", alone: true, cluster: true, steps: []step{measureStandby},
		What: fmt.Sprintf("a standby with a round trip of %v, at %d puts a second, half with new leases", standbyRoundTrip, standbyRate),
	}
}

func measureStandby(ctx context.Context, h *target) ([]measure, error) {
	link, closeLink, err := delayedLink(ctx, h.client, standbyRoundTrip/2)
	if err != nil {
		return nil, err
	}
	defer closeLink()
	following := h.product
	following.name = "standby"
	following.flags = append(slices.Clone(following.flags), "--follow="+h.url(link))
	if h.secure != nil {
		following.flags = append(following.flags, "--follow-cacert="+h.secure.certFile)
	}
	standby, err := newServer(ctx, following, filepath.Dir(h.dir), h.o.members)
	if err != nil {
		return nil, err
	}
	defer standby.remove()
	writer, err := h.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer writer.Close()
	reader, err := standby.dial(ctx)
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	// A standby rejects reads until its first copy is complete.
	if _, err := writer.Put(ctx, "first", ""); err != nil {
		return nil, err
	}
	copying, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var first *clientv3.GetResponse
	err = standby.poll(copying, 50*time.Millisecond, func() (err error) {
		if first, err = reader.Get(copying, "first"); err == nil && first.Count == 0 {
			err = errors.New("the first key has not arrived")
		}
		return err
	})
	if err != nil {
		return nil, err
	}

	due := schedule(rand.New(rand.NewPCG(0, 0)), standbyRate, h.o.step)
	lag, took, err := replicate(ctx, writer, reader, first.Header.Revision, due, h.o.value)
	if err != nil {
		return nil, err
	}
	measures := append([]measure{{name: "puts", unit: perSecond, value: float64(len(due)) / took.Seconds()}},
		latencyMeasures("event at the standby, ", lag)...)
	longest := durationMeasure("event at the standby, longest", lag.Max())
	return append(measures, longest.withGoal(goal{Of: ofKvorum, AtMost: micros(standbyLagGoal)})), nil
}

// replicate sends puts to the source when they are due, and receives their events from the standby, whose revision is
// after. It returns the times from when a put was due until its event, and how long the source needed for all puts.
func replicate(
	ctx context.Context, source, standby *clientv3.Client, after int64, due []time.Duration, size int,
) (lag *histogram.Histogram, took time.Duration, _ error) {
	ctx, cancel := context.WithTimeout(ctx, due[len(due)-1]+time.Minute)
	defer cancel()
	g, ctx := errgroup.WithContext(ctx)
	events := standby.Watch(ctx, standbyPrefix, clientv3.WithPrefix(), clientv3.WithRev(after+1), clientv3.WithFilterDelete())
	lag = new(histogram.Histogram)
	began := time.Now()
	g.Go(func() error {
		received := 0
		for r := range events {
			if err := r.Err(); err != nil {
				return fmt.Errorf("watch the standby: %w", err)
			}
			for _, e := range r.Events {
				lag.Add(time.Since(began) - due[binary.BigEndian.Uint64(e.Kv.Value)])
			}
			if received += len(r.Events); received == len(due) {
				return nil
			}
		}
		return fmt.Errorf("the standby has delivered only %d of %d puts", received, len(due))
	})
	g.Go(func() error {
		r := openLoop(ctx, due, func(ctx context.Context, i int) error {
			lease := clientv3.NoLease
			if i%2 == 0 {
				granted, err := source.Grant(ctx, standbyTTL)
				if err != nil {
					return err
				}
				lease = granted.ID
			}
			value := append(binary.BigEndian.AppendUint64(nil, uint64(i)), randomValue(max(0, size-8))...)
			_, err := source.Put(ctx, fmt.Sprint(standbyPrefix, i), string(value), clientv3.WithLease(lease))
			return err
		})
		took = time.Since(began)
		if r.failed > 0 {
			return fmt.Errorf("%d puts failed, the first with: %w", r.failed, r.firstError)
		}
		return nil
	})
	err := g.Wait()
	return lag, took, err
}

// delayedLink returns an address that forwards connections to another one, and delays the bytes in each direction. Like a
// long cable, it carries further bytes meanwhile.
func delayedLink(ctx context.Context, behind string, delay time.Duration) (addr string, stop func(), _ error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			caller, err := listener.Accept()
			if err != nil {
				return // closed
			}
			callee, err := net.Dial("tcp", behind)
			if err != nil {
				caller.Close()
				continue
			}
			cut := func() { caller.Close(); callee.Close() }
			context.AfterFunc(ctx, cut)
			running.Go(func() { copyDelayed(callee, caller, delay); cut() })
			running.Go(func() { copyDelayed(caller, callee, delay); cut() })
		}
	})
	return listener.Addr().String(), func() { cancel(); listener.Close(); running.Wait() }, nil
}

// copyDelayed writes each piece of a connection when a delay has passed since its arrival, until the connection ends.
func copyDelayed(to, from net.Conn, delay time.Duration) {
	type piece struct {
		bytes []byte
		due   time.Time
	}
	inFlight := make(chan piece, 10_000)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 64<<10)
		for {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			inFlight <- piece{slices.Clone(buffer[:n]), time.Now().Add(delay)}
		}
	}()
	for p := range inFlight {
		time.Sleep(time.Until(p.due))
		if _, err := to.Write(p.bytes); err != nil {
			from.Close() // ends the reader, and with it this loop
		}
	}
}
