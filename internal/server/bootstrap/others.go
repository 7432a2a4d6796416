package bootstrap

import (
	"strconv"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// others returns members in the form of Identity.Others, which is that of --initial-cluster.
func others(members []memberInfo) string {
	var all config.InitialCluster
	for _, m := range members {
		all = append(all, config.Seed{Name: strconv.FormatUint(m.ID, 16), PeerURLs: m.PeerURLs})
	}
	return all.String()
}

// OtherMembers parses Others, and returns all members except this one.
func (i Identity) OtherMembers() (others []state.Member) {
	all, _ := config.ParseInitialCluster(i.Others) // without them, this member waits until others connect to it
	for _, m := range all {
		if id, err := strconv.ParseUint(m.Name, 16, 64); err == nil && id != i.Member {
			others = append(others, state.Member{ID: state.MemberID(id), PeerURLs: m.PeerURLs})
		}
	}
	return others
}
