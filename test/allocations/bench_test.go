//go:build process && unix

// Package allocations counts what the operations of an application allocate in the Go client and in three members:
//
//	go test -tags process ./test/allocations -run - -bench . -benchtime 20000x
//
// The usual columns are the client's, since the members are other processes. Their columns are the sums of all three, and include
// the path of the request, replication and apply. BenchmarkApply in package state measures apply alone.
package allocations

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// users is the number of goroutines that share the client.
const users = 32

var value = strings.Repeat("v", 256)

func BenchmarkPut(b *testing.B) {
	m := start(b)
	defer m.measure()()
	m.repeat(func(user int) error { return cluster.ErrorOf(m.client.Put(b.Context(), m.keys[user], value)) })
}

// BenchmarkUpdate sends the transaction with which Kubernetes updates an object.
func BenchmarkUpdate(b *testing.B) {
	m := start(b)
	var modified [users]int64
	defer m.measure()()
	m.repeat(func(user int) error {
		key := m.keys[user]
		r, err := m.client.Txn(b.Context()).If(clientv3.Compare(clientv3.ModRevision(key), "=", modified[user])).
			Then(clientv3.OpPut(key, value)).Else(clientv3.OpGet(key)).Commit()
		if err == nil {
			modified[user] = r.Header.Revision
		}
		return err
	})
}

func BenchmarkLockAndUnlock(b *testing.B) {
	m := start(b)
	defer m.measure()()
	m.repeat(func(user int) error {
		l, err := m.client.Lock(b.Context(), m.keys[user], nil)
		if err != nil {
			return err
		}
		return l.Unlock()
	})
}

func BenchmarkEnqueue(b *testing.B) {
	m := start(b)
	defer m.measure()()
	m.enqueue()
}

func BenchmarkTakeAndAcknowledge(b *testing.B) {
	m := start(b)
	m.enqueue()
	defer m.measure()()
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var done atomic.Int64
	cluster.Must(b, m.client.Work(ctx, "jobs", func(context.Context, client.Job) error {
		if done.Add(1) == int64(b.N) {
			stop()
		}
		return nil
	}, &client.WorkOptions{Concurrency: users}))
}

type measurement struct {
	b       *testing.B
	cluster *cluster.Cluster
	client  *client.Client
	keys    [users]string
}

func start(b *testing.B) *measurement {
	m := &measurement{b: b, cluster: cluster.Start(b, cluster.Options{Members: 3, Flags: []string{"--enable-pprof"}})}
	m.client = m.cluster.User().Client()
	for i := range m.keys {
		m.keys[i] = fmt.Sprint("user", i)
	}
	cluster.Must(b, cluster.ErrorOf(m.client.Put(b.Context(), "connected", "")))
	return m
}

// measure counts the allocations until end is called.
func (m *measurement) measure() (end func()) {
	objects, bytes := m.allocatedByMembers()
	m.b.ReportAllocs()
	m.b.ResetTimer()
	return func() {
		m.b.StopTimer()
		laterObjects, laterBytes := m.allocatedByMembers()
		m.b.ReportMetric((laterObjects-objects)/float64(m.b.N), "member-allocs/op")
		m.b.ReportMetric((laterBytes-bytes)/float64(m.b.N), "member-B/op")
	}
}

func (m *measurement) allocatedByMembers() (objects, bytes float64) {
	for _, member := range m.cluster.Members {
		profile := member.User().Send("GET /debug/pprof/heap?debug=1", "").Body
		field := func(name string) (n float64) {
			_, rest, _ := strings.Cut(profile, "# "+name+" = ")
			cluster.Must(m.b, cluster.ErrorOf(fmt.Sscan(rest, &n)))
			return n
		}
		objects, bytes = objects+field("Mallocs"), bytes+field("TotalAlloc")
	}
	return objects, bytes
}

// repeat has the users execute an operation b.N times in all.
func (m *measurement) repeat(operation func(user int) error) {
	var running errgroup.Group
	for user := range users {
		running.Go(func() (err error) {
			for i := user; i < m.b.N && err == nil; i += users {
				err = operation(user)
			}
			return err
		})
	}
	cluster.Must(m.b, running.Wait())
}

func (m *measurement) enqueue() {
	body := []byte(value)
	m.repeat(func(int) error { return cluster.ErrorOf(m.client.Enqueue(m.b.Context(), "jobs", body, nil)) })
}
