package bootstrap

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

// joinRequest is the body of POST /members.
type joinRequest struct {
	Name     string   `json:"name"`
	PeerURLs []string `json:"peerURLs"`
	Token    string   `json:"token,omitempty"` // --initial-cluster-token; empty for the default

	// Replace permits removing the member that previously ran at these URLs.
	Replace bool `json:"replace,omitempty"`

	// Rejoin extends Replace to a member that has not published itself. It may have acknowledged entries already.
	Rejoin bool `json:"rejoin,omitempty"`

	// Quota is the storage quota of the new member in bytes. It is negative for none.
	Quota int64 `json:"quota,omitempty"`
}

// Each role has its own path for a joinRequest, so an earlier version rejects a role that it does not know. It would
// ignore a new field, and add an ordinary member.
const (
	memberPath  = "/members"
	witnessPath = "/witnesses"
	replicaPath = "/replicas"
)

// add adds the requesting server as a member. It returns status 503 for a temporary obstacle, and 409 for one that
// the operator must remove.
func (o HandlerOptions) add(r *http.Request, path string) (state.Member, *statusError) {
	var none state.Member
	// A web page in an operator's browser must not add members.
	if r.Header.Get("Origin") != "" {
		return none, &statusError{http.StatusForbidden, "web pages cannot add members"}
	}
	var request joinRequest
	if err := json.NewDecoder(http.MaxBytesReader(nil, r.Body, 64<<10)).Decode(&request); err != nil {
		return none, &statusError{http.StatusBadRequest, err.Error()}
	}
	view := o.View()
	if view.Index == 0 {
		return none, &statusError{http.StatusServiceUnavailable, "this member is joining itself"}
	}
	members := view.Members()
	lost := slices.IndexFunc(members, request.replaces)
	replacesDataMember := lost >= 0 && !members[lost].Witness
	if fromWitness(r) && (path != witnessPath || replacesDataMember) {
		return none, &statusError{http.StatusConflict, "the certificate of a witness cannot add or replace a member " +
			"with data: use a join token, after 'kvorum member remove' of a member that is to be replaced"}
	}
	if lost >= 0 {
		members = slices.Delete(slices.Clone(members), lost, lost+1)
	}
	if reason := request.conflict(members, explicit(o.Token)); reason != "" {
		return none, &statusError{http.StatusConflict, reason}
	}
	if o.Space != nil && path == memberPath { // the quota of a replica stops only its own writes
		used, quota := o.Space()
		if reason := lacksSpace(request.Quota, used, quota); reason != "" {
			return none, &statusError{http.StatusConflict, reason}
		}
	}
	if lost >= 0 {
		if err := o.removeLost(r, view.Members()[lost]); err != nil {
			return none, &statusError{http.StatusServiceUnavailable, err.Error()}
		}
	}
	add := o.Members.Add
	switch path {
	case witnessPath:
		add = o.Members.AddWitness
	case replicaPath:
		add = o.Members.AddReplica
	}
	added, err := add(r.Context(), r.RemoteAddr, request.PeerURLs)
	switch fault.Of(err) {
	case nil:
		if err == nil {
			return added, nil
		}
	case fault.PeerURLExists:
		return none, &statusError{http.StatusConflict, fmt.Sprintf("one of the addresses %s belongs to another member: set others with --initial-advertise-peer-urls", strings.Join(request.PeerURLs, ","))}
	case fault.MemberURLs, fault.WitnessExists:
		return none, &statusError{http.StatusConflict, err.Error()}
	case fault.TooManyLearners:
		err = fmt.Errorf("%w: learners become voters one after the other, and spares stay learners, unless --max-learners allows more", err)
	case fault.MembersTooOld:
		err = fmt.Errorf(`%w, and remove --hold-format ("kvorum doctor" names the members)`, err)
	case fault.Unhealthy:
		err = fmt.Errorf("%w: %s", err, missing(view.Members(), o.Members.Running))
	}
	return none, &statusError{http.StatusServiceUnavailable, err.Error()}
}

// missing returns why the cluster accepts no new member now, and what to do about it.
func missing(members []state.Member, running func(state.MemberID) bool) string {
	var down []string
	for _, m := range members {
		if !m.Learner && !running(m.ID) {
			down = append(down, cmp.Or(m.Name, fmt.Sprintf("%x", uint64(m.ID))))
		}
	}
	if len(down) == 0 {
		return "its members have been connected for only a few seconds: this one is added once they are stable"
	}
	return fmt.Sprintf("it accepts a new member only while enough others run, and %s cannot be reached: start it, or if it is permanently lost, run 'kvorum member remove %s'",
		strings.Join(down, ", "), down[0])
}

// replaces reports whether the request asks to replace m: a member that ran at the same peer URLs and has lost its
// data.
func (q joinRequest) replaces(m state.Member) bool {
	mayReplace := q.Replace && (m.Name != "" || q.Rejoin)
	return mayReplace &&
		slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), slices.Sorted(slices.Values(q.PeerURLs)))
}

// lacksSpace returns why the quota of a new member is too low, or "". Its first write would stop the writes of all
// members. The cluster's own quota is always accepted, so that a full cluster can replace a member.
func lacksSpace(own, used, quota int64) string {
	if own <= 0 || own > used || (quota > 0 && own >= quota) {
		return ""
	}
	return fmt.Sprintf("the cluster has %s of data, but the quota of this member is only %s: start it with "+
		"--quota-backend-bytes=%d, as the others", humanize.IBytes(uint64(used)), humanize.IBytes(uint64(own)), quota)
}

// removeLost removes a member that has lost its data. Its successor is a new member, because
// the lost one may have voted and acknowledged writes.
func (o HandlerOptions) removeLost(r *http.Request, m state.Member) error {
	if o.Members.Running(m.ID) {
		return fmt.Errorf("member %x, named %s, is still connected: it can be replaced only after it has stopped", m.ID, m.Name)
	}
	if err := o.Members.Remove(r.Context(), r.RemoteAddr, m.ID); err != nil && fault.Of(err) != fault.MemberNotFound {
		return fmt.Errorf("remove member %x, which has lost its data: %w", m.ID, err)
	}
	o.Logger.Warn("removed a member that has lost its data; it joins again as a new one", "member-id", fmt.Sprintf("%x", m.ID), "name", m.Name)
	return nil
}

// emptyDirectory is part of the reason for rejecting a member that has lost its data.
const emptyDirectory = "but the data directory is empty"

// conflict returns why a member cannot be added as it is, and the remedy, or ""
// if it can.
func (q joinRequest) conflict(members []state.Member, token string) string {
	if q.Token != "" && token != "" && q.Token != token {
		return "this cluster was bootstrapped with a different --initial-cluster-token: check that --join names the right cluster"
	}
	own := slices.Sorted(slices.Values(q.PeerURLs))
	for _, m := range members {
		same := slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), own)
		switch {
		case same && m.Name != "":
			return fmt.Sprintf("member %x, named %s, has run at %s before, "+emptyDirectory+": remove the member "+
				"(member remove %[1]x) and start again",
				m.ID, m.Name, strings.Join(own, ","))
		case same:
		case m.Name == q.Name:
			return fmt.Sprintf("the name %s belongs to member %x at %s: choose another --name for this one, or remove the other if it is permanently lost (member remove %[2]x)",
				q.Name, m.ID, strings.Join(m.PeerURLs, ","))
		case netaddr.OnlyLoopback(q.PeerURLs...) && !netaddr.OnlyLoopback(m.PeerURLs...):
			return fmt.Sprintf("members on other machines cannot reach this member at %s: set --listen-peer-urls or --initial-advertise-peer-urls to an address of this machine",
				strings.Join(q.PeerURLs, ","))
		case netaddr.OnlyLoopback(m.PeerURLs...) && !netaddr.OnlyLoopback(q.PeerURLs...):
			return fmt.Sprintf("member %x has the address %s, which other machines cannot reach: give it another address first (member update %[1]x --peer-urls=URL)",
				m.ID, strings.Join(m.PeerURLs, ","))
		}
	}
	return ""
}
