package failstop

import (
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// MissedTakeover reports whether the cluster has taken over from etcd, and a member has run only etcd so far. Such a
// member has the name that it published in etcd, but no recorded start. After a restore, members have neither.
func MissedTakeover(v *state.View, id state.MemberID) bool {
	m, _ := v.Member(id)
	return v.Lineage.Origin == lineage.Restored && v.Supports(state.SetHistory) && m.Name != "" && v.Run(id) == (state.Run{})
}
