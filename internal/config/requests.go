package config

import (
	"cmp"
	"time"
)

// Requests are the settings for the handling of requests. Package api receives them as a whole, at the start and after each
// reload, so a new one needs only a field here and its row in the table of settings.
type Requests struct {
	// Limits
	MaxRequestBytes   int64
	MaxTxnOps         int
	MaxLargeReads     int
	MemoryBytes       int64 // --max-request-memory; 0: depends on the memory
	QuotaBackendBytes int64 // as given; see Quota
	MaxLearners       int

	StrictReconfigCheck bool          // reject membership changes that endanger the quorum
	SlowRequest         time.Duration // unary calls that take longer are logged; 0: the default

	// APIs
	EnableGateway     bool
	EnableV2          bool
	V2MarkDirectories bool // a v2 write also adds markers to the directories that v3 keys imply
	EnablePprof       bool
	ConsulDatacenter  string // empty: requests may name any datacenter

	// Auth
	AuthTokenTTL time.Duration // lifetime of an unused simple token; 0: the default
	BcryptCost   int
}

// DefaultQuotaBytes is the storage quota if none is configured. The help of --quota-backend-bytes names it too.
const DefaultQuotaBytes = 2 << 30

// Quota returns the storage quota in bytes, which is negative if there is none.
func (r *Requests) Quota() int64 { return cmp.Or(r.QuotaBackendBytes, DefaultQuotaBytes) }
