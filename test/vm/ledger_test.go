//go:build process

package vm

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
)

func connect(t *testing.T, config *tls.Config, endpoints ...string) *clientv3.Client {
	t.Helper()
	reconnect := grpc.ConnectParams{
		Backoff:           backoff.Config{BaseDelay: 200 * time.Millisecond, Multiplier: 1, MaxDelay: time.Second},
		MinConnectTimeout: 20 * time.Second,
	}
	c, err := clientv3.New(clientv3.Config{
		Endpoints: endpoints, TLS: config, Logger: zap.NewNop(), DialOptions: []grpc.DialOption{grpc.WithConnectParams(reconnect)},
	})
	must(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// ledger records acknowledged writes. Each has its own key, and a random value that follows from its number.
type ledger struct {
	mu           sync.Mutex
	sent         uint64
	acknowledged []uint64
}

func keyOf(n uint64) string { return fmt.Sprintf("/ledger/%08d", n) }

// valueOf returns between 100 bytes and 8 KiB, so that values cross the blocks of a disk at different offsets.
func valueOf(n uint64) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], n)
	random := rand.NewChaCha8(seed)
	value := make([]byte, 100+random.Uint64()%8092)
	_, _ = random.Read(value)
	return value
}

// put writes the next key. It also overwrites another key, which gives compactions something to remove.
func (l *ledger) put(ctx context.Context, c *clientv3.Client) error {
	l.mu.Lock()
	l.sent++
	n := l.sent
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	value := string(valueOf(n))
	if _, err := c.Txn(ctx).Then(clientv3.OpPut(keyOf(n), value), clientv3.OpPut("/last", value)).Commit(); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, n)
	return nil
}

// add returns once n more writes are acknowledged.
func (l *ledger) add(t *testing.T, c *clientv3.Client, n int) {
	t.Helper()
	for range n {
		eventually(t, "a write", func() error { return l.put(t.Context(), c) })
	}
}

// repeat calls do in the background, with a pause between the calls, until stop is called or the test ends.
func repeat(t *testing.T, pause time.Duration, do func(context.Context) error) (stop func() (report string)) {
	ctx, cancel := context.WithCancel(t.Context())
	report := make(chan string, 1)
	go func() {
		succeeded, failed, last, gap := 0, 0, time.Now(), time.Duration(0)
		for ; ctx.Err() == nil; time.Sleep(pause) {
			if err := do(ctx); err == nil {
				succeeded, last, gap = succeeded+1, time.Now(), max(gap, time.Since(last))
			} else if ctx.Err() == nil {
				failed++
			}
		}
		gap = max(gap, time.Since(last))
		report <- fmt.Sprintf("%d succeeded, %d failed, longest gap %v", succeeded, failed, gap.Round(time.Second/10))
	}()
	stop = sync.OnceValue(func() string { cancel(); return <-report })
	t.Cleanup(func() { stop() })
	return stop
}

// write writes in the background until stop is called.
func (l *ledger) write(t *testing.T, c *clientv3.Client, pause time.Duration) (stop func() string) {
	return repeat(t, pause, func(ctx context.Context) error { return l.put(ctx, c) })
}

// compare returns an error if an acknowledged write is missing, or if any key has a wrong value. No write may be running.
func (l *ledger) compare(t *testing.T, c *clientv3.Client) error {
	t.Helper()
	var r *clientv3.GetResponse
	eventually(t, "a read", func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		r, err = c.Get(ctx, "/ledger/", clientv3.WithPrefix())
		return err
	})
	stored := map[uint64]bool{}
	for _, kv := range r.Kvs {
		var n uint64
		if _, err := fmt.Sscanf(string(kv.Key), "/ledger/%d", &n); err != nil || !bytes.Equal(kv.Value, valueOf(n)) {
			return fmt.Errorf("%q has a value that was never written", kv.Key)
		}
		stored[n] = true
	}
	for _, n := range l.acknowledged {
		if !stored[n] {
			return fmt.Errorf("the acknowledged key %s is missing: %d of %d are stored", keyOf(n), len(stored), len(l.acknowledged))
		}
	}
	return nil
}
