package health

import (
	"time"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Facts are what a member says of itself.
type Facts struct {
	Term      uint64 `json:"term"`
	Committed uint64 `json:"committed"` // index of the last committed entry
	Total     int64  `json:"total"`     // bytes on disk
	Used      int64  `json:"used"`      // the part of Total that is in use
	Watchers  int64  `json:"watchers"`

	// Since the start of the member.
	Writes uint64 `json:"writes"` // keys put and deleted
	Events uint64 `json:"events"` // events sent to watchers

	Syncs   *Syncs   `json:"syncs"` // syncs of the log
	Reaches []uint64 `json:"reaches"`
	Links   []Link   `json:"links,omitempty"`
	Removed []uint64 `json:"removed_by,omitempty"` // members that say that this one was removed
	// Spare is how long a voter must be unreachable before this learner replaces it; 0 if it is not a spare.
	Spare time.Duration `json:"spare,omitempty"`

	Quota    int64 `json:"quota,omitempty"`     // storage quota in bytes; negative: none; 0: unknown
	DiskFull bool  `json:"disk_full,omitempty"` // the disk is almost full

	// DiskSpare is how many more bytes the member can store before its disk is almost full. It may be negative.
	DiskSpare *int64 `json:"disk_spare,omitempty"`

	// DiskMissing is the space, in bytes, for lack of which the member has suspended its work in the cluster.
	DiskMissing int64 `json:"disk_missing,omitempty"`

	// Restoring means that the member is installing a snapshot that it has received.
	Restoring bool `json:"restoring,omitempty"`

	HoldsFormat  bool `json:"holds_format,omitempty"`  // it does not let the format of the state rise
	InheritsHold bool `json:"inherits_hold,omitempty"` // the member keeps the format for a removed member
	Priority     int  `json:"priority,omitempty"`      // value of --leader-priority

	Leaderless time.Duration `json:"leaderless,omitempty"` // for how long there was no leader before the current one; 0: unknown

	Logs map[uint64]uint64 `json:"logs,omitempty"` // last entry of each member, if it leads

	// Unsettled lists the members whose connection has opened, closed or begun to fail within SettleTime. It lists
	// all others if this member has resumed from a pause within that time.
	Unsettled []uint64 `json:"unsettled,omitempty"`

	// Unreached is how long it has had a leader, but no connection to each of these members.
	Unreached map[uint64]time.Duration `json:"unreached,omitempty"`

	Progress *Progress  `json:"progress,omitempty"`
	History  lineage.ID `json:"history,omitzero"` // zero: unknown

	LogFrom uint64 `json:"log_from,omitempty"` // oldest entry in the log of a witness

	// What its server adds, unless the request is Brief.
	Version     string            `json:"version,omitempty"` // empty: all of the following is unknown
	Started     time.Time         `json:"started,omitzero"`
	Certificate time.Time         `json:"certificate_expires,omitzero"` // zero: no TLS
	Clock       time.Time         `json:"clock,omitzero"`               // the member's current time
	Sync        *float64          `json:"sync_ms,omitempty"`            // recent duration of a log sync
	Connections int64             `json:"connections,omitempty"`
	Plans       []Plan[uint64]    `json:"plans,omitempty"` // the autopilot's plans; set only by the leader
	Machine     *host.Facts       `json:"machine,omitempty"`
	Settings    map[string]string `json:"settings,omitempty"` // settings that should be equal on all members
	Backup      *LastBackup       `json:"backup,omitempty"`   // the last backup that the member knows of

	Outlook

	Rollouts int `json:"rollouts,omitempty"` // those that it runs for the console and the HTTP API

	Refusals   Refusals      `json:"refusals,omitzero"`
	CatalogAge time.Duration `json:"catalog_age,omitempty"` // age of the service catalog if stale, or 0

	DueCertificates []certificate.InUse `json:"due_certificates,omitempty"` // of its clients; see certificate.Due
}

// Outlook is what a member would meet after a restart, or as the leader.
type Outlook struct {
	Risks []Risk `json:"risks,omitempty"` // those that the member can find alone

	LoopbackOnly bool `json:"loopback_only,omitempty"` // its peer port accepts no connection from another machine

	// MovedTo are the member's peer URLs if it does not listen at those that the cluster has recorded.
	MovedTo []string `json:"moved_to,omitempty"`
}

// Syncs are totals since a member has started.
type Syncs struct {
	Count   uint64  `json:"count"`
	Seconds float64 `json:"seconds"`
}

// Until returns the mean duration of the syncs between two readings, or 0 if there were none.
func (s Syncs) Until(next Syncs) time.Duration {
	if next.Count <= s.Count { // or the member was started again
		return 0
	}
	return time.Duration((next.Seconds - s.Seconds) / float64(next.Count-s.Count) * float64(time.Second))
}

// Plan is what the autopilot is going to do, or why it cannot. M is the type of IDs, which the facts
// contain as numbers and the HTTP API as text.
type Plan[M ~uint64] struct {
	Action string `json:"action"`
	Member M      `json:"member"` // the member concerned, or 0
	Text   string `json:"text"`
}

// LastBackup is the result of the last backup.
type LastBackup struct {
	Time  time.Time `json:"time"`  // time of the newest backup; zero if there is none
	Error string    `json:"error"` // error of the last attempt

	// Restorable is the time up to which a backup and the changes after it can be restored. It is zero if no changes
	// have been saved.
	Restorable time.Time `json:"restorable,omitzero"`

	// Fork describes a second writer at the destination, if there is one.
	Fork string `json:"fork,omitempty"`

	// Seen is zero if the destination is not a directory, or if the member has not read it recently.
	Seen SeenBackups `json:"seen,omitzero"`
}
