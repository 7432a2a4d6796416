// Package kube generates the traffic that the API servers of a Kubernetes cluster send to their store. It runs no part
// of Kubernetes: the README of the benchmark states the model and what it omits.
package kube

import (
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync"
	"time"
)

const (
	// APIServers is the number of simulated API servers. Each uses one member, and serves its share of the nodes.
	APIServers = 3

	// PodsPerNode is the density of Kubernetes' own scalability tests.
	PodsPerNode = 30

	// MinNodes is the size of the smallest cluster that can be simulated.
	MinNodes = 10

	pageSize       = 500
	pageInterval   = time.Second      // of each API server
	retention      = 10 * time.Second // of history that a compaction keeps
	eventTTL       = time.Hour
	eventsPerLease = 1000
)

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

// noise is the source of values, which do not compress, like objects that are encrypted at rest.
var noise = sync.OnceValue(func() []byte {
	b := make([]byte, 16<<20)
	rand.Read(b)
	return b
})

func (r *resource) value() []byte { return noise()[mathrand.IntN(len(noise())-r.bytes):][:r.bytes] }
