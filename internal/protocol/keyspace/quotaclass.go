package keyspace

import (
	"bytes"
)

// This file says which requests of the recipes count apart in quotas. It is all that admission and the state know about
// recipes.
//
//	request         recognized by      quota              why it counts apart
//	ProducerLease   bits of the ID     a user's leases    a queue needs up to one lease for each of its keys
//	WorkerLease     bits of the ID     a user's leases    producers must not be able to stop workers
//	ReleaseWatcher  the watched range  a user's watchers  it must not displace the watcher of another agent's folder
//	a write         ReserveHeader      a prefix           it takes writes to empty a full queue, or to end a rollout
//
// Each mark is part of the request, so it passes through proxies and needs no stored field. etcd ignores
// it. Any client can claim any class, so each class has a limit too.

// QuotaClass is the purpose of a lease or a watcher.
type QuotaClass int

// The classes. The values of those of leases are part of stored IDs.
const (
	OrdinaryClass  QuotaClass = iota
	ProducerLease             // delays and idempotency keys of new jobs
	WorkerLease               // claims, and delays before a retry
	ReleaseWatcher            // follows the state of a folder's releases

	QuotaClasses = ReleaseWatcher + 1 // their number
	LeaseClasses = WorkerLease + 1    // the number of those that a lease can have
)

// The ID of a queue's lease consists of a mark plus the class, followed by random bits.
const (
	mark       = 0x6b7600
	randomBits = 40
)

// LeaseID returns the ID of a lease of the class that ends with some random bits.
func (c QuotaClass) LeaseID(random int64) int64 {
	return (mark+int64(c))<<randomBits | random&(1<<randomBits-1)
}

// ClassOfLease returns the class of a lease.
func ClassOfLease(id int64) QuotaClass {
	if c := id>>randomBits - mark; 0 < c && c < int64(LeaseClasses) {
		return QuotaClass(c)
	}
	return OrdinaryClass
}

// ClassOfWatcher returns the class of a watcher of a range.
func ClassOfWatcher(key, end []byte) QuotaClass {
	if !bytes.HasPrefix(key, []byte(Releases)) || !bytes.HasSuffix(key, []byte(ReleaseMarker+ReleaseState)) {
		return OrdinaryClass
	}
	if last := len(key) - 1; len(end) != len(key) || !bytes.Equal(end[:last], key[:last]) || end[last] != key[last]+1 {
		return OrdinaryClass // the range is not that prefix
	}
	return ReleaseWatcher
}
