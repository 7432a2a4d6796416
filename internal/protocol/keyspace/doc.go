// Package keyspace has what servers must know about the keys and leases of queues, services and releases, to apply quotas and to
// report usage.
package keyspace
