// Package failstop decides whether a member must stop because its data directory was emptied, rolled back, cloned or
// bootstrapped again, or because it still runs etcd after a takeover. It has no clock and does no I/O, so members and
// the simulator run the same rule.
package failstop

import (
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Kind is why a member cannot take part in its cluster. The constants of package member describe the values.
type Kind uint8

const (
	LostData Kind = iota + 1
	Cloned
	SecondCluster
	Outvoted
	Dropped // not a result of Judge
	Ahead
)

// Rejection is the response of a member that rejects this one.
type Rejection struct {
	Reason lineage.Rejection
	Text   string

	// Reversed means that this member rejects the other one as Outdated, although that has a leader.
	Reversed bool
}

// Foreigner is an authenticated caller of another lineage that takes this member for one of its own cluster.
type Foreigner struct {
	URLs      []string
	HasLeader bool // its cluster is working
}

// Evidence is what a member knows about its own data directory.
type Evidence struct {
	View       *state.View
	Own        state.Run
	LostLog    bool                 // see replica.Status
	Ahead      bool                 // see replica.Status
	Rejections map[uint64]Rejection // keyed by the ID of the rejecting member
	Foreigner  *Foreigner           // nil: none has called
}

// Verdict is why a member must stop.
type Verdict struct {
	Kind     Kind
	Evidence string
	PeerURLs []string // peer URLs of the members through which this one can rejoin
}

// Judge returns why the member must stop, or nil. A member that has published this run to a quorum is part of a
// working cluster, and no minority can stop it.
func (e Evidence) Judge() *Verdict {
	v := e.View
	if !e.LostLog && !e.Ahead && e.Foreigner == nil && len(e.Rejections) == 0 {
		return nil
	}
	if v.Lineage.Origin == lineage.Restored && !v.Published() {
		return nil // the other members have yet to be restored
	}
	urls := RejoinURLs(v, e.Own.Member)
	var rejecting []string
	var outdated, duplicate string
	voters, rolledBack := 0, 0
	for _, m := range v.Members() {
		if !m.Learner {
			voters++
		}
		r, rejects := e.Rejections[uint64(m.ID)]
		if r.Reversed && !m.Learner {
			rolledBack++
		}
		if !rejects || r.Reversed {
			continue
		}
		says := fmt.Sprintf("%s says: %s", strings.Join(m.PeerURLs, ","), r.Text)
		if !m.Learner {
			rejecting = append(rejecting, says)
		}
		switch r.Reason {
		case lineage.Outdated:
			outdated = says
		case lineage.Duplicate:
			duplicate = says
		}
	}
	published := v.Run(e.Own.Member).Token == e.Own.Token
	switch f := e.Foreigner; {
	case duplicate != "":
		return &Verdict{Cloned, duplicate, urls}
	case e.LostLog:
		return &Verdict{LostData, "it has acknowledged entries that are not in its log", urls}
	case outdated != "" && !published:
		return &Verdict{LostData, outdated, urls}
	case e.Ahead:
		return &Verdict{Ahead, "its leader lacks entries that it has applied", urls}
	case rolledBack > voters/2:
		return &Verdict{Ahead, "it has recorded later starts of most voters", urls}
	case len(rejecting) > voters/2:
		return &Verdict{Outvoted, rejecting[0], urls}
	case f != nil && isSecondCluster(v, *f):
		calls := fmt.Sprintf("its member at %s connects to this one", strings.Join(f.URLs, ","))
		return &Verdict{SecondCluster, calls, f.URLs}
	}
	return nil
}

// isSecondCluster reports whether a call from another lineage shows that this cluster was bootstrapped by mistake,
// either by kvorum or by the etcd whose data it has converted.
func isSecondCluster(v *state.View, caller Foreigner) bool {
	_, converted := v.Lineage.Etcd()
	bootstrapped := converted || v.Lineage.Origin == lineage.Bootstrapped
	// A leftover of a cluster that was abandoned on purpose has no leader, and cannot stop a member that has data.
	callerPrevails := caller.HasLeader || v.Revision <= 1
	return len(v.Members()) == 1 && bootstrapped && callerPrevails
}

// RejoinURLs returns the peer URLs of the members through which a member can rejoin.
func RejoinURLs(v *state.View, own state.MemberID) (urls []string) {
	for _, m := range v.Members() {
		if m.ID != own && !m.Witness {
			urls = append(urls, m.PeerURLs...)
		}
	}
	return urls
}
