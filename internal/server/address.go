package server

import (
	"context"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/netaddr"
)

const (
	moveInterval = time.Second     // pause between two probes of this member's addresses
	moveTimeout  = 6 * time.Second // timeout of one probe; dialing may take 5 s
	moveProbes   = 2               // consecutive probes that must show that the member has moved
)

// followAddress has the cluster record the address of this member if it has moved since its last run.
//
// The configured address may be outdated, because operators often leave it unchanged after "member update". So the
// recorded address is replaced only if no peer reaches this member there, and some peer reaches it at the configured
// address. The recorded address then works, so the two never alternate. An address that an operator records while this
// member runs takes precedence. As an exception, a DNS name in --host replaces IP addresses as soon as it works.
func (s *Server) followAddress(ctx context.Context) {
	recorded := func() []string {
		own, _ := s.member.View().Member(state.MemberID(s.dir.Identity.Member))
		return own.PeerURLs
	}
	before, wanted := recorded(), s.Settings.InitialAdvertisePeerURLs.Strings()
	if netaddr.OnlyLoopback(wanted...) && !netaddr.OnlyLoopback(before...) {
		return
	}
	moved, logged := 0, ""
	for ctx.Err() == nil && !slices.Equal(before, wanted) {
		if now := recorded(); !slices.Equal(before, now) {
			if !s.takenOver(before) {
				return // an operator has recorded another address
			}
			before, moved = now, 0
			continue
		}
		asking, cancel := context.WithTimeout(ctx, moveTimeout)
		reached := s.member.ReachedAt(asking, slices.Concat(before, wanted))
		cancel()
		at := func(address string) bool { return slices.Contains(reached, address) }
		switch {
		case netaddr.IsName(s.Settings.Host) && !slices.ContainsFunc(hostsOf(before), netaddr.IsName) && slices.ContainsFunc(wanted, at):
			moved++
		case slices.ContainsFunc(before, at):
			s.log.Info("the members reach this one at its recorded address, so --initial-advertise-peer-urls has no effect; \"member update\" changes the address", "peer-urls", before, "initial-advertise-peer-urls", wanted)
			return
		case slices.ContainsFunc(wanted, at):
			moved++
		default:
			moved = 0
		}
		if moved >= moveProbes {
			err := s.recordAddress(ctx, wanted)
			if err == nil {
				s.log.Info("this member has moved: the cluster has recorded its new address", "peer-urls", wanted, "before", before)
				return
			}
			if err.Error() != logged && ctx.Err() == nil {
				logged = err.Error()
				s.log.Warn("this member has moved, but the cluster has not recorded its new address yet", "peer-urls", wanted, "before", before, "error", err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(moveInterval):
		}
	}
}

// movedTo returns the configured peer URLs if this member listens at none of its recorded ones, and otherwise nil.
func (s *Server) movedTo() []string {
	own, _ := s.otherMembers()
	wanted := s.Settings.InitialAdvertisePeerURLs.Strings()
	mayLeadHere := func(text string) bool {
		recorded, err := url.Parse(text)
		if err != nil || slices.Contains(wanted, text) || net.ParseIP(recorded.Hostname()) == nil {
			return true
		}
		return slices.ContainsFunc(s.Settings.ListenPeerURLs, func(u url.URL) bool {
			onAll := net.ParseIP(u.Hostname()).IsUnspecified()
			return u.Host == recorded.Host || (onAll && netaddr.IsLocal(recorded.Hostname()))
		})
	}
	if len(own.PeerURLs) == 0 || slices.ContainsFunc(own.PeerURLs, mayLeadHere) {
		return nil
	}
	return wanted
}

// isLoopbackOnly reports whether this member listens only on loopback addresses, in a cluster that is not confined to them.
func (s *Server) isLoopbackOnly() bool {
	return netaddr.OnlyLoopback(s.Settings.ListenPeerURLs.Strings()...) &&
		slices.ContainsFunc(s.member.View().Members(), func(m state.Member) bool { return len(m.PeerURLs) > 0 && !netaddr.OnlyLoopback(m.PeerURLs...) })
}

// hostsOf returns the host names and IP addresses in URLs.
func hostsOf(urls []string) (hosts []string) {
	for _, text := range urls {
		if u, err := url.Parse(text); err == nil && strings.HasPrefix(u.Scheme, "http") {
			hosts = append(hosts, u.Hostname())
		}
	}
	return hosts
}

// takenOver reports whether another member is now recorded with the peer URLs urls, as after two members have exchanged
// addresses.
func (s *Server) takenOver(urls []string) bool {
	return slices.ContainsFunc(s.member.View().Members(), func(m state.Member) bool {
		return uint64(m.ID) != s.dir.Identity.Member && slices.Equal(m.PeerURLs, urls)
	})
}

func (s *Server) recordAddress(ctx context.Context, urls []string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout(s.Settings))
	defer cancel()
	request := &pb.MemberUpdateRequest{ID: s.dir.Identity.Member, PeerURLs: urls}
	command, err := state.Command{Kind: state.MemberUpdate, Principal: state.Cluster, Request: request}.Append(nil)
	if err != nil {
		return err
	}
	out, err := s.proposeOnce(ctx, command)
	if err == nil && out.Refusal != nil {
		err = out.Refusal
	}
	return err
}
