package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/load"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/test/bench/internal/peer"
)

// store is a store that is compared by its puts. All of them acknowledge a put when it is synced.
type store struct {
	name  string
	lacks string // compared to kvorum and etcd
	start func(ctx context.Context, dir string) (running, error)
}

// running is a started store.
type running struct {
	put  func(ctx context.Context, fill bool, conns, streams int) (*load.Result, error)
	stop func()
}

// comparePeers runs the same puts with stores that people choose for the same purpose.
func comparePeers(ctx context.Context, o options, products [2]product, on machine, dir string) error {
	nats, err := buildNATS(ctx, o)
	if err != nil {
		return err
	}

	stores := []store{
		etcdStore(o, products[0]), etcdStore(o, products[1]),
		{"Redis", "a failover can lose acknowledged writes; no history; a client that reconnects misses events", func(ctx context.Context, dir string) (running, error) {
			return startPeer(ctx, o, dir, []string{"redis-server"},
				"dir %s\nport %s\nbind 127.0.0.1\nappendonly yes\nappendfsync always\nsave \"\"\n",
				func(bool) peer.Protocol { return peer.Redis{} })
		}},
		{"ZooKeeper", "no history, no ranges of keys; all values in memory", func(ctx context.Context, dir string) (running, error) {
			return startPeer(ctx, o, dir, []string{"java", "-cp", zooKeeperJar, "org.apache.zookeeper.server.ZooKeeperServerMain"},
				"dataDir=%s\nclientPort=%s\nclientPortAddress=127.0.0.1\ntickTime=2000\nadmin.enableServer=false\n",
				func(fill bool) peer.Protocol { return &peer.ZooKeeper{Create: fill} })
		}},
		{"NATS KV", "no transactions over several keys", func(ctx context.Context, dir string) (running, error) {
			return startPeer(ctx, o, dir, []string{nats, "-c"},
				"jetstream { store_dir: %s, sync_interval: always }\nlisten: \"127.0.0.1:%s\"\n",
				func(bool) peer.Protocol { return &peer.NATS{} })
		}},
	}

	many, one := make([][]turn, len(stores)), make([][]turn, len(stores))
	var failures []error
	var busiest float64
	for i, s := range stores {
		own, err := os.MkdirTemp(dir, "peer-")
		if err != nil {
			return err
		}
		var others othersMeter
		err = others.during(func() error { return s.measure(ctx, o, own, &many[i], &one[i]) })
		busiest = max(busiest, others.share())
		if err != nil {
			failures = append(failures, fmt.Errorf("%s: %w", s.name, err))
			progress("%v", failures[len(failures)-1])
		}
	}
	busy := checkOthers(busiest)
	if busy != nil && !o.busy {
		return errors.Join(append(failures, fmt.Errorf("no table: %w", busy))...)
	}
	rows := table{{fmt.Sprintf("puts of %d bytes", o.value), fmt.Sprintf("%d×%d callers", o.conns, o.streams), "p50", "p99", "CPU", "one caller, p50", "p99", "what it lacks"}}
	rates, tails := panel{title: "puts per second"}, panel{title: "p99 of these puts"}
	for i, s := range stores {
		m, x := medians(many[i]), medians(one[i])
		rates.bars = append(rates.bars, bar{s.name, m.Rate, rate(m.Rate), i > 0})
		tails.bars = append(tails.bars, bar{s.name, m.P99, latency(m.P99), i > 0})
		rows = append(rows, []string{s.name, rate(m.Rate) + "/s", latency(m.P50), latency(m.P99), duration(m.ServerCPU), latency(x.P50), latency(x.P99), s.lacks})
	}
	fmt.Print(on, "\n", othersLine(busiest), "\n", rows)
	if o.chart != "" && busy == nil {
		failures = append(failures, writeChart(o.chart, rates, tails))
	}
	return errors.Join(failures...)
}

// measure starts a store, puts all keys, and then random ones.
func (s store) measure(ctx context.Context, o options, dir string, many, one *[]turn) error {
	r, err := s.start(ctx, dir)
	if err != nil {
		return err
	}
	defer r.stop()
	if _, err := r.put(ctx, true, o.conns, o.streams); err != nil {
		return err
	}
	for range o.rounds {
		for _, c := range []struct {
			conns, streams int
			turns          *[]turn
		}{{o.conns, o.streams, many}, {1, 1, one}} {
			if err := wait(ctx, time.Second); err != nil {
				return err
			}
			result, err := r.put(ctx, false, c.conns, c.streams)
			if err != nil {
				return err
			}
			*c.turns = append(*c.turns, turnOf(result))
			progress("%-10s %d×%d: %.0f/s, p50 %v, p99 %v", s.name, c.conns, c.streams, result.Rate(), result.Latency.Quantile(0.5), result.Latency.Quantile(0.99))
		}
	}
	return nil
}

// etcdStore is kvorum or etcd.
func etcdStore(o options, p product) store {
	p.secure = nil
	keys := load.Keys{Count: o.keys}
	return store{name: p.name, start: func(ctx context.Context, dir string) (running, error) {
		s, err := newServer(ctx, p, dir, 1)
		if err != nil {
			return running{}, err
		}
		return running{stop: s.remove, put: func(ctx context.Context, fill bool, conns, streams int) (*load.Result, error) {
			if fill {
				return fillUp(ctx, o, s, load.Put{Keys: keys, Value: o.value, Order: load.InTurn}, o.keys)
			}
			duration := o.duration()
			return s.run(ctx, load.Put{Keys: keys, Value: o.value}, load.Options{Conns: conns, Streams: streams, Warmup: duration / 5, Duration: duration})
		}}, nil
	}}
}

// startPeer starts a program and waits until it accepts clients. The command is followed by the name of a file with
// the configuration, which has places for the data directory and the port.
func startPeer(ctx context.Context, o options, dir string, command []string, configuration string, protocol func(fill bool) peer.Protocol) (running, error) {
	addr, err := port.Find()
	if err != nil {
		return running{}, err
	}
	_, port, _ := strings.Cut(addr, ":")
	file, output := filepath.Join(dir, "configuration"), filepath.Join(dir, "output")
	if err := os.WriteFile(file, fmt.Appendf(nil, configuration, dir, port), 0o600); err != nil {
		return running{}, err
	}
	process, err := spawn(append(command, file), output)
	if err != nil {
		return running{}, err
	}
	stop := func() {
		_ = process.Process.Kill()
		_ = process.Wait()
		_ = os.RemoveAll(dir)
	}
	for until := time.Now().Add(30 * time.Second); ; {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			_ = c.SetDeadline(time.Now().Add(2 * time.Second)) // ZooKeeper ignores what it receives too early
			err = protocol(false).Open(c)
			c.Close()
		}
		if err == nil {
			break
		}
		if time.Now().After(until) {
			text, _ := os.ReadFile(output)
			stop()
			return running{}, fmt.Errorf("does not start: %w\n%s", err, text)
		}
		if err := wait(ctx, 50*time.Millisecond); err != nil {
			stop()
			return running{}, err
		}
	}
	return running{
		stop: stop,
		put: func(ctx context.Context, fill bool, conns, streams int) (*load.Result, error) {
			duration := o.duration()
			return peer.Run(ctx, peer.Options{
				Addr: addr, Protocol: func() peer.Protocol { return protocol(fill) }, Keys: load.Keys{Count: o.keys}, Value: o.value,
				Conns: conns, Streams: streams, Fill: fill, Warmup: duration / 5, Duration: duration,
				Meter: func() (time.Duration, error) { return cputime.Of(process.Process.Pid) },
			})
		},
	}, nil
}
