package apiclient

import (
	"encoding/json"

	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// Login is the body of POST session.
type Login struct {
	Name     string `json:"name" required:"true"`
	Password string `json:"password" required:"true"`
}

// Session is the response to all requests for the session.
type Session struct {
	Auth    bool     `json:"auth" doc:"Authentication is enabled."`
	User    string   `json:"user" doc:"Empty before a login."`
	Roles   []string `json:"roles"`
	Console string   `json:"console" enum:"on,readonly"`
	Token   string   `json:"token,omitempty" doc:"After a login: the value for the header Authorization."`

	AuthRevision uint64 `json:"auth_revision,omitempty" doc:"After a login: changes with any user, role or permission."`

	// Without a quorum, no user can log in. The names of the members are for users only.
	Silent  int `json:"silent,omitempty" doc:"Without a leader: the number of voters that do not respond."`
	Members int `json:"members,omitempty" doc:"Without a leader: the number of voters."`
}

// Samples is the response to GET samples. Each list has one value per second.
type Samples struct {
	End    health.Time     `json:"end" doc:"The time of the last values."`
	Writes []health.Number `json:"writes"`
	Reads  []health.Number `json:"reads"`
	P50    []health.Number `json:"write_p50_ms"`
	P99    []health.Number `json:"write_p99_ms"`
	Sync   []health.Number `json:"sync_ms"`
	Events []health.Number `json:"events"`
}

// Events is the response to GET events.
type Events struct {
	Events []Event `json:"events" doc:"Newest first."`
}

// Event is something that has happened to the cluster.
type Event struct {
	Time  health.Time `json:"time"`
	Kind  string      `json:"kind"`
	Title string      `json:"title"`
	Text  string      `json:"text"`
}

// MemberDetails is the response to GET member.
type MemberDetails struct {
	ID       health.ID         `json:"id"`
	Settings []Setting         `json:"settings"`
	Log      []json.RawMessage `json:"log" doc:"The last lines of the log, as objects."`
}

// Setting is the value of a setting of a member. Secrets are hidden.
type Setting struct {
	Name   string `json:"name"`
	Value  any    `json:"value"`
	Source string `json:"source" doc:"default, file, environment or flag."`
	From   string `json:"from" doc:"Its location in the source."`
	Equal  bool   `json:"-"` // the setting should be the same on all members
}

// SlowWrites is the response to GET slow.
type SlowWrites struct {
	Writes  []SlowWrite `json:"writes" doc:"Newest first."`
	Missing []string    `json:"missing" doc:"The members that did not respond."`
}

// SlowWrite is a member's slowest write in a ten-second interval. Members also send it to each other.
type SlowWrite struct {
	Time    health.Time              `json:"time"`
	Member  string                   `json:"member"`
	Request string                   `json:"request"`
	User    string                   `json:"user,omitempty"`
	Took    health.Number            `json:"took_ms"`
	Reason  string                   `json:"reason"`
	Stages  map[string]health.Number `json:"stages_ms"`
	During  []string                 `json:"during"`
}

// Backups is the response to GET backups.
type Backups struct {
	Location *string  `json:"location" doc:"Null without automatic backups."`
	Backups  []Backup `json:"backups" doc:"Newest first."`
}

// Backup is one automatic backup.
type Backup struct {
	ID        string      `json:"id"`
	Time      health.Time `json:"time"`
	Revision  int64       `json:"revision"`
	Size      int64       `json:"size"`
	Encrypted bool        `json:"encrypted"`
	Verified  bool        `json:"verified"`
	Error     string      `json:"error" doc:"Why the verification has failed."`
	Recorded  bool        `json:"recorded,omitempty" doc:"The cluster remembers that the backup is damaged."`
}

// Scrubs is the response to GET scrub.
type Scrubs struct {
	Members []health.Scrub `json:"members"`
}

// StartedScrub is the response to POST scrub. It names what the scrub does not cover.
type StartedScrub struct {
	Revision  int64  `json:"revision"`
	Compacted int64  `json:"compacted"`
	Follows   string `json:"follows,omitempty" doc:"The cluster that this one follows."`
	Backups   string `json:"backups,omitempty" doc:"The destination of automatic backups."`
	Scrubs
}

// TokenKeys is the response to a change of the keys that sign tokens.
type TokenKeys struct {
	Keys int `json:"keys" doc:"The number of keys that were retired or dropped."`
}
