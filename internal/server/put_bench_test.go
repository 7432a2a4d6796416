package server

import (
	"fmt"
	"runtime"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	callers "github.com/kvorum/kvorum/internal/testenv/load"
)

// BenchmarkPut measures a whole member on disk with many concurrent clients. Its
// allocations include the few of the clients.
func BenchmarkPut(b *testing.B) { benchmark(b, callers.Put{}, startServer(b, "http"), "") }

// BenchmarkGet does the same for linearizable gets.
func BenchmarkGet(b *testing.B) {
	address := startServer(b, "http")
	benchmarkGet(b, address, "")
}

// BenchmarkPut_User is BenchmarkPut by a user with 1,000 permissions.
func BenchmarkPut_User(b *testing.B) {
	address, token := permitted(b)
	benchmark(b, callers.Put{}, address, token)
}

// BenchmarkGet_User is BenchmarkGet by the same.
func BenchmarkGet_User(b *testing.B) {
	address, token := permitted(b)
	benchmarkGet(b, address, token)
}

// BenchmarkPut_Audit is BenchmarkPut with an audit log.
func BenchmarkPut_Audit(b *testing.B) {
	benchmark(b, callers.Put{}, startServer(b, "http", "--audit-log=writes"), "")
}

func benchmarkGet(b *testing.B, address, token string) {
	keys := callers.Keys{Count: 1000}
	r, err := callers.Run(b.Context(), callers.Put{Keys: keys, Order: callers.InTurn}, callers.Options{Addr: address, Requests: 1000, Token: token})
	if err != nil || r.Err() != nil {
		b.Fatal(err, r.Err())
	}
	benchmark(b, callers.Get{Keys: keys}, address, token)
}

func benchmark(b *testing.B, load callers.Load, address, token string) {
	run := func(n int64) {
		r, err := callers.Run(b.Context(), load, callers.Options{Addr: address, Conns: 8, Streams: 32, Requests: n, Token: token})
		if err == nil {
			err = r.Err()
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	run(1000)
	runtime.GC()
	b.ReportAllocs()
	b.ResetTimer()
	run(int64(b.N))
	b.StopTimer()
}

// permitted starts a server with a user that has 1,000 permissions, and returns its token.
func permitted(b *testing.B) (address, token string) {
	address = startServer(b, "http")
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{address}})
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	all := []permission{{"role", "\x00", "\xfe", clientv3.PermReadWrite}}
	for i := range 999 {
		all = append(all, permission{"role", fmt.Sprintf("\xff%03d", i), "", clientv3.PermReadWrite})
	}
	addUsers(b, c, map[string]string{"root": "root", "user": "role"}, all...)
	response, err := c.Authenticate(b.Context(), "user", "user")
	if err != nil {
		b.Fatal(err)
	}
	return address, response.Token
}
