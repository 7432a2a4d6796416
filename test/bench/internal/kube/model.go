// Package kube generates the traffic that the API servers of a Kubernetes cluster send to their store. It runs no part
// of Kubernetes: the README of the benchmark states the rates and sizes, which are assumptions, and what is omitted.
//
// The requests follow the source of k8s.io/apiserver 0.37.4 and 0.38.0, with the default feature gates. The paths are
// below its pkg/storage.
//
// In both versions:
//
//   - Each resource has its own client (storagebackend/factory/etcd3.go). A write is a transaction that compares the
//     object's revision, and up to 1,000 objects share a lease (etcd3/store.go, etcd3/lease_manager.go).
//   - At a start, each cache is filled by one RangeStream without a limit, and then watches from the following
//     revision. If the store does not implement RangeStream, it reads pages (etcd3/watcher.go).
//   - A consistent list is served from the cache. The API server gets the store's revision with a linearizable Range
//     of one key that does not exist, and waits until the cache has reached it (etcd3/store.go).
//   - While a read waits, the cache sends a progress request on its watch stream: at once, but at most every 100 ms
//     (cacher/progress/watch_progress.go).
//   - Every 5 to 7.5 minutes, each cache is compared with the store at the cache's revision, in pages of 10,000
//     (cacher/consistency/checker.go). Each page is a RangeStream with a limit (etcd3/store.go).
//   - Every 5 minutes, one API server compacts the history (etcd3/compact.go).
//
// 1.38 differs in two feature gates:
//
//   - WatchFromStorageWithoutPrevKV: caches no longer request previous values (cacher/lister_watcher.go).
//   - ConsistentGetFromCache: a get is served like a consistent list, unless the cache is being filled, and a failed
//     comparison no longer reads the object (cacher/delegator.go). An encryption configuration turns this off
//     (../registry/generic/registry/storage_factory.go).
package kube

import (
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/load"
)

const (
	// APIServers is the number of simulated API servers. Each uses one member, and serves its share of the nodes.
	APIServers = 3

	// PodsPerNode is the density of Kubernetes' own scalability tests.
	PodsPerNode = 30

	// MinNodes is the size of the smallest cluster that can be simulated.
	MinNodes = 10

	pageSize       = 10_000
	progressPeriod = 100 * time.Millisecond
	listInterval   = 500 * time.Millisecond // between the consistent lists of a cache
	decodeRate     = 200e6                  // bytes per second at which an API server reads a list from the store
	retention      = 10 * time.Second       // of history that a compaction keeps
	eventTTL       = time.Hour
	eventsPerLease = 1000
)

// Model selects the behavior of the API servers.
type Model struct {
	Minor     int  // of the version of Kubernetes: 37 or 38
	Encrypted bool // objects are encrypted at rest, so they do not compress
}

func (m Model) watchesPrevious() bool { return m.Minor < 38 }
func (m Model) getsFromCache() bool   { return m.Minor >= 38 && !m.Encrypted }

// verb is a kind of request. Writes are transactions that compare the object's revision.
type verb uint8

const (
	get verb = iota
	create
	update
	remove
)

// resource is a type of object and its traffic.
type resource struct {
	prefix  string
	perNode int // stored objects; 0: each cycle creates a new one, attached to a lease
	bytes   int

	// Once in each period, one object of every node goes through the cycle.
	cycle  []verb
	period time.Duration
}

var (
	leases = &resource{"/registry/leases/kube-node-lease/node-", 1, 500, []verb{update}, 10 * time.Second}
	nodes  = &resource{"/registry/minions/node-", 1, 8 << 10, []verb{update}, time.Minute}
	pods   = &resource{"/registry/pods/default/pod-", PodsPerNode, 3 << 10, replacePod, time.Minute}
	events = &resource{"/registry/events/default/event-", 0, 1 << 10, []verb{create}, time.Minute / 5}

	resources = []*resource{leases, nodes, pods, events}
)

// replacePod is the end of a pod and the start of its successor. A kubelet reads a pod before it reports its status.
var replacePod = []verb{
	update,      // marked for deletion
	get, update, // terminated
	remove,
	create,
	update,      // bound to a node
	get, update, // initialized
	get, update, // running
	get, update, // ready
}

// listed reports whether API servers list the resource. Events are only watched, since their number has no bound here.
func (r *resource) listed() bool { return r.perNode > 0 }

// rate returns the requests per second in a cluster of the given size.
func (r *resource) rate(nodes int) float64 { return float64(nodes*len(r.cycle)) / r.period.Seconds() }

// writeRate is the part of rate that changes the store.
func (r *resource) writeRate(nodes int) (rate float64) {
	for _, v := range r.cycle {
		if v != get {
			rate += float64(nodes) / r.period.Seconds()
		}
	}
	return rate
}

// object is what an API server's cache knows about a key.
type object struct {
	number   int
	suffix   int64 // distinguishes a replacement from its predecessors
	revision int64 // 0: the key does not exist

	stage int  // in the cycle
	busy  bool // in a cycle
}

const numberDigits = 9

// key returns the object's key. Keys are sorted by number.
func (r *resource) key(o *object) string { return fmt.Sprintf("%s-%d", r.from(o.number), o.suffix) }

// from returns the start of the range of keys with this or a higher number.
func (r *resource) from(number int) string {
	return fmt.Sprintf("%s%0*d", r.prefix, numberDigits, number)
}

// end returns the end of the range of all keys.
func (r *resource) end() string { return r.prefix + ":" } // follows "9"

// noise is the source of encrypted objects.
var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 16<<20)
	rand.Read(b)
	return b
})

// texts are the sources of other objects. Each returns at least the bytes of its resource.
var texts = sync.OnceValue(func() map[*resource]func() []byte {
	all := map[*resource]func() []byte{}
	for _, r := range resources {
		all[r] = load.PutPods{Value: r.bytes * 9 / 8}.Values()
	}
	return all
})

// value returns a new version of an object.
func (m Model) value(r *resource) []byte {
	if m.Encrypted {
		return noise()[mathrand.IntN(len(noise())-r.bytes):][:r.bytes]
	}
	// Cut out the middle: both ends hold what distinguishes an object from its siblings.
	text, head := texts()[r](), r.bytes/2
	return append(text[:head], text[len(text)-(r.bytes-head):]...)
}
