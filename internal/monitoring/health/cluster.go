package health

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/host"
)

// Cluster is what one member knows of its cluster: the response to GET /api/v1/cluster. What is
// unknown is null.
type Cluster struct {
	Name    *string `json:"name"`
	ID      ID      `json:"id"`
	Version string  `json:"version"`
	Time    Time    `json:"time"` // when the report was made

	Member      ID     `json:"member"` // the reporting member
	Leader      ID     `json:"leader"`
	LeaderSince Time   `json:"leader_since"`
	Term        uint64 `json:"term"`

	Status Verdict `json:"status"`
	Todo   []Todo  `json:"todo"`

	// Voters is the number of voting members, and Needed is the size of a quorum.
	Voters    int `json:"voters"`
	Needed    int `json:"needed"`
	Answering int `json:"answering"`
	Working   int `json:"working"`   // voters that respond and have no Problem
	Tolerance int `json:"tolerance"` // how many more voters may fail; negative if too few work

	Revision     int64 `json:"revision"`
	Compacted    int64 `json:"compacted"` // 0: there was no compaction
	Keys         int64 `json:"keys"`
	HistorySince Time  `json:"history_since"`

	AutoCompaction bool `json:"auto_compaction"` // the responding member is configured to compact the history

	Alarms    []Alarm    `json:"alarms"`
	Autopilot []Plan[ID] `json:"autopilot"`
	Space     Space      `json:"space"`
	Clients   Clients    `json:"clients"`
	Auth      bool       `json:"auth"`
	TLS       bool       `json:"tls"`
	Backup    *Backup    `json:"backup"`
	Following *Following `json:"following"`
	Members   []Member   `json:"members"`

	clientCertificates []certificate.InUse // see AddClientCertificates
}

// Alarm is an alarm with its name in etcd's API.
type Alarm struct {
	Member ID     `json:"member"`
	Alarm  string `json:"alarm"`
	Cause  string `json:"cause"` // cluster, client, or unknown
}

// Space is what the state takes on disk, in bytes.
type Space struct {
	Used         int64  `json:"used"`
	Free         int64  `json:"free" doc:"Deprecated. Always 0 because the used space includes no free pages."`
	Quota        *int64 `json:"quota"`
	GrowthPerDay *int64 `json:"growth_per_day"`
	Level        string `json:"level"` // good, or that of the finding quota-almost-used
}

// Clients holds totals over the clients of all responding members.
type Clients struct {
	Connections int64 `json:"connections"`
	Watchers    int64 `json:"watchers"`
	Leases      int   `json:"leases"`
}

// Backup is the state of the automatic backups.
type Backup struct {
	Location     string  `json:"location"`
	EverySeconds float64 `json:"every_seconds"`
	Last         Time    `json:"last"`
	Next         Time    `json:"next"`
	Restorable   Time    `json:"restorable"` // the newest state that can be restored: Last, or that of later changes
	Verified     bool    `json:"verified"`
	Error        string  `json:"error"`
	Fork         string  `json:"fork,omitempty"` // see LastBackup

	// Damaged has the IDs of the backups and files of changes in which a verification has found damage.
	Damaged []string `json:"damaged,omitempty"`
}

// Following says how this cluster follows another one.
type Following struct {
	Source         string `json:"source"`
	Copying        bool   `json:"copying"`
	LagMS          *int64 `json:"lag_ms"`
	SourceRevision *int64 `json:"source_revision"`
	Error          string `json:"error"`
	Untrusted      string `json:"-"` // why the clients of the source would reject the queried member
}

// Member is a member as the others see it.
type Member struct {
	ID         ID       `json:"id"`
	Name       string   `json:"name"`
	ClientURLs []string `json:"client_urls"`
	PeerURLs   []string `json:"peer_urls"`
	Voter      bool     `json:"voter"`
	Witness    bool     `json:"witness,omitempty"`     // a voter without data
	Replica    bool     `json:"replica,omitempty"`     // serves clients, and never gets a vote
	AwaitsSwap bool     `json:"awaits_swap,omitempty"` // has run only etcd, from which the cluster has taken over

	Rollouts     int  `json:"rollouts,omitempty"`      // those that it runs for the console and the HTTP API
	LoopbackOnly bool `json:"loopback_only,omitempty"` // other machines cannot connect to its peer port, although they have to

	Answers       bool     `json:"answers"`
	Problem       Problem  `json:"problem,omitempty"` // why it does not work although it responds
	LastAnswer    Time     `json:"last_answer"`
	EntriesBehind *uint64  `json:"entries_behind"`
	Progress      *float64 `json:"progress"`                 // the part of the log that it has
	BehindWitness bool     `json:"behind_witness,omitempty"` // it has missed more than the log of the witness contains
	RoundTripMS   *Number  `json:"round_trip_ms"`

	SyncMS      *Number `json:"sync_ms"`
	Version     *string `json:"version"`
	Started     Time    `json:"started"`
	Certificate Time    `json:"certificate_expires"`
	Used        *int64  `json:"used"`

	// Level of the finding, if the certificate expires soon.
	CertificateLevel string `json:"certificate_level,omitempty"`
	AfterRemoval     Quorum `json:"after_removal"` // the quorum that would remain without this member

	ClockAheadMS *int64      `json:"clock_ahead_ms"` // offset from the reporting member's clock
	Machine      *host.Facts `json:"machine"`

	facts       *Facts        // nil: unknown
	rejects     bool          // see Record
	reason      string        // describes Problem
	initialName string        // its name in --initial-cluster, if that is known
	usualTrip   time.Duration // 0: unknown
	holdsFormat bool
	settings    map[string]string
	links       []Link
	removedBy   []uint64
	diskFull    bool    // its disk is almost full
	log         *uint64 // last entry; nil: unknown
	logFrom     uint64  // oldest entry that a witness has; 0: unknown
}

// Quorum says how many voters a cluster has and needs. Its fields are those of Cluster.
type Quorum struct {
	Voters    int `json:"voters"`
	Needed    int `json:"needed"`
	Working   int `json:"working"`
	Tolerance int `json:"tolerance"`
}

func majority(voters int) int { return voters/2 + 1 }

// without returns the quorum after the removal of a member.
func (c *Cluster) without(removed *Member) Quorum {
	var rest Cluster
	for _, m := range c.Members {
		if m.Voter && m.ID != removed.ID {
			rest.Members = append(rest.Members, m)
		}
	}
	rest.Needed = majority(len(rest.Members))
	return Quorum{Voters: len(rest.Members), Needed: rest.Needed, Working: len(rest.working()), Tolerance: rest.tolerance()}
}

// Record is what is known of a member: its role in the cluster, whether it responds, and what it reports.
type Record struct {
	ID                   uint64
	Name                 string // empty: it has never started
	InitialName          string // its name in --initial-cluster, if that is known
	ClientURLs, PeerURLs []string
	Learner, Witness     bool
	Replica              bool
	AwaitsSwap           bool

	Answers              bool
	Silent               bool          // it is connected, but responds to neither a request nor pings
	Rejects              bool          // it is connected, but does not know the reporting member
	LastAnswer           time.Time     // zero: never in this run
	RoundTrip, UsualTrip time.Duration // 0: unknown
	ClockAhead           time.Duration // compared with this machine
	Facts                *Facts        // nil: unknown
}

// SetMembers adds the members and what follows from their facts.
func (c *Cluster) SetMembers(records []Record) {
	var leader *Facts // only the leader knows the logs of all members at one moment
	var lastBackup LastBackup
	leads := false
	for _, r := range records {
		leads = leads || (r.ID == uint64(c.Leader) && r.Answers)
		if r.Facts == nil {
			continue
		}
		c.Clients.Connections += r.Facts.Connections
		c.Clients.Watchers += r.Facts.Watchers
		if b := r.Facts.Backup; b != nil {
			lastBackup.Time = later(lastBackup.Time, b.Time)
			lastBackup.Restorable = later(lastBackup.Restorable, b.Restorable)
		}
		if r.Facts.Logs != nil && (leader == nil || r.Facts.Term > leader.Term) {
			leader = r.Facts
		}
	}
	if leader != nil {
		if leader.Backup != nil { // the leader makes the automatic backups
			lastBackup.Error, lastBackup.Fork = leader.Backup.Error, leader.Backup.Fork
		}
		for _, p := range leader.Plans {
			c.Autopilot = append(c.Autopilot, Plan[ID]{p.Action, ID(p.Member), p.Text})
		}
	}
	c.Members = make([]Member, 0, len(records))
	for _, r := range records {
		m := r.member()
		// A member also counts as responding if only other members can reach it. Their connections to a silent
		// member prove nothing: those to a frozen process stay open until they time out.
		m.Answers = m.Answers || !r.Silent && slices.ContainsFunc(records, func(other Record) bool {
			return other.Answers && other.Facts != nil && slices.Contains(other.Facts.Reaches, r.ID)
		})
		if leader != nil {
			behind := leader.Committed - min(leader.Logs[r.ID], leader.Committed)
			progress := math.Floor((1-float64(behind)/float64(max(1, leader.Committed)))*1000) / 1000
			m.EntriesBehind, m.Progress = &behind, &progress
			if last, known := leader.Logs[r.ID]; known && last > 0 {
				m.log = &last
			}
		} else if r.Facts != nil {
			m.log = &r.Facts.Committed // a lower bound
		}
		if m.Voter {
			c.Voters++
			if m.Answers {
				c.Answering++
			}
		}
		c.Members = append(c.Members, m)
	}
	slices.SortFunc(c.Members, func(a, b Member) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	c.Needed = majority(c.Voters)
	c.compareWithWitness()
	if c.Answering < c.Needed || !leads {
		c.Leader, c.LeaderSince = c.leaderOfOthers(), Time{} // raft will notice soon
	}
	c.findProblems()
	if c.Working, c.Tolerance = len(c.working()), c.tolerance(); c.Leader == 0 {
		c.Tolerance = min(c.Tolerance, 0)
	}
	for i := range c.Members {
		c.Members[i].AfterRemoval = c.without(&c.Members[i])
	}
	if b := c.Backup; b != nil {
		b.Restorable = Time{later(lastBackup.Time, lastBackup.Restorable)}
		b.Last, b.Error, b.Fork = Time{lastBackup.Time}, lastBackup.Error, lastBackup.Fork
		if !b.Last.IsZero() {
			b.Verified, b.Next = len(b.Damaged) == 0, Time{b.Last.Add(time.Duration(b.EverySeconds * float64(time.Second)))}
		}
	}
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

func (r Record) member() Member {
	m := Member{
		ID: ID(r.ID), Name: r.Name, ClientURLs: append([]string{}, r.ClientURLs...), PeerURLs: append([]string{}, r.PeerURLs...), Voter: !r.Learner, Witness: r.Witness,
		Answers: r.Answers, LastAnswer: Time{r.LastAnswer}, initialName: r.InitialName,
		Replica: r.Replica, facts: r.Facts, rejects: r.Rejects, AwaitsSwap: r.AwaitsSwap && !r.Answers,
	}
	if r.RoundTrip > 0 && r.Answers {
		trip := Number(r.RoundTrip.Seconds() * 1000)
		m.RoundTripMS = &trip
		m.usualTrip = min(r.UsualTrip, r.RoundTrip) // one late response inflates the mean for a long time
	}
	f := r.Facts
	if f == nil {
		return m
	}
	m.Used, m.links, m.removedBy, m.holdsFormat, m.diskFull, m.logFrom = &f.Total, f.Links, f.Removed, f.HoldsFormat, f.DiskFull, f.LogFrom
	m.Rollouts, m.LoopbackOnly = f.Rollouts, f.LoopbackOnly
	if f.Version == "" {
		return m
	}
	m.Version, m.Started, m.Certificate = &f.Version, Time{f.Started}, Time{f.Certificate}
	if f.Sync != nil {
		sync := Number(*f.Sync)
		m.SyncMS = &sync
	}
	if !f.Clock.IsZero() {
		ahead := r.ClockAhead.Milliseconds()
		m.ClockAheadMS, m.Machine, m.settings = &ahead, f.Machine, f.Settings
	}
	return m
}

// Judge sets the verdict, the levels, and what to do.
func (c *Cluster) Judge(now time.Time) {
	c.Space.Level = c.Space.level()
	for i := range c.Members {
		c.Members[i].CertificateLevel = c.Members[i].certificateLevel(now)
	}
	if c.isolatedReplica() {
		c.Status, c.Todo = aboutIsolatedReplica(c)
		return
	}
	c.Status, c.Todo = judge(c), whatToDo(c, now)
}
