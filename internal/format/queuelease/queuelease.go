// Package queuelease defines the lease IDs that queues use for their own purposes, which lease quotas count apart from
// a user's other leases. The class is part of the ID, so it passes through proxies and needs no stored field. Any
// client can choose such an ID, so each class has a limit too.
package queuelease

// Class is the purpose of a lease. Producers and workers have their own, so that producers cannot stop workers.
type Class int

// The classes.
const (
	Other    Class = iota // not a lease of a queue
	Producer              // delays and idempotency keys of new jobs
	Worker                // claims, and delays before a retry
	Classes               // their number
)

// An ID of a queue consists of a mark plus the class, followed by random bits.
const (
	mark       = 0x6b7600
	randomBits = 40
)

// ID returns the ID of a class that ends with some random bits.
func (c Class) ID(random int64) int64 { return (mark+int64(c))<<randomBits | random&(1<<randomBits-1) }

// ClassOf returns the class of a lease.
func ClassOf(id int64) Class {
	if c := id>>randomBits - mark; 0 < c && c < int64(Classes) {
		return Class(c)
	}
	return Other
}
