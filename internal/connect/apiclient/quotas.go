package apiclient

import "github.com/kvorum/kvorum/internal/protocol/keyspace"

// Quotas is the response of all routes for quotas and suspensions.
type Quotas struct {
	Prefixes       []PrefixQuota `json:"prefixes"`
	Users          []UserQuota   `json:"users"`
	Auth           bool          `json:"auth" doc:"Without authentication, the quotas of users have no effect."`
	AutoCompaction bool          `json:"auto_compaction"`

	FinishedJobsCount bool `json:"finished_jobs_count,omitempty" doc:"The store is half full, so the history of a queue counts towards its quota."`
}

// ChargedBytes returns how many of the bytes below a prefix count towards its quota.
func (l Quotas) ChargedBytes(q PrefixQuota) uint64 {
	if l.FinishedJobsCount {
		return q.Bytes
	}
	return keyspace.ChargedBytes(q.Name(), q.Bytes, q.HistoryBytes)
}

// PrefixQuota is the usage and the limits of a prefix. A limit of 0 is none.
type PrefixQuota struct {
	Prefix       string `json:"prefix"`
	PrefixBase64 []byte `json:"prefix_base64,omitempty" doc:"Replaces a prefix that is not UTF-8."`
	Keys         uint64 `json:"keys"`
	Bytes        uint64 `json:"bytes"`
	HistoryBytes uint64 `json:"history_bytes"`
	KeysMax      uint64 `json:"keys_max"`
	BytesMax     uint64 `json:"bytes_max"`
}

// Name returns the prefix.
func (q PrefixQuota) Name() string { return q.Prefix + string(q.PrefixBase64) }

// UserQuota is the usage and the limits of a user. A limit of 0 is none.
type UserQuota struct {
	User        string `json:"user"`
	Leases      uint64 `json:"leases"`
	LeasesMax   uint64 `json:"leases_max"`
	WatchersMax uint64 `json:"watchers_max"`
	Suspended   bool   `json:"suspended"`
}
