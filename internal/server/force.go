package server

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// mayForce decides whether --force-new-cluster takes effect on a member with data. If it does not, a member at its own
// address continues in its cluster. At another address the start fails: the data may be a copy, which would take the
// place of its original.
func (s *Server) mayForce(ctx context.Context, o bootstrap.Options, v *state.View) (bool, error) {
	id, urls := s.dir.Identity, s.Settings.InitialAdvertisePeerURLs.Strings()
	own, _ := v.Member(state.MemberID(id.Member))
	moved := len(v.Members()) > 1 && addressList(own.PeerURLs) != addressList(urls)
	if id.Forced {
		if moved && id.ForcedAt != "" && id.ForcedAt != addressList(urls) {
			return false, fmt.Errorf("--force-new-cluster was already applied to the data in %s, at %s: if this is "+
				"a copy, run `%s`; if the member has moved, start it without the flag",
				s.dir.Path, id.ForcedAt, s.dir.RecoverCommand())
		}
		return false, nil
	}
	err := bootstrap.MayContinueAlone(ctx, o, id, v.Members())
	switch {
	case ctx.Err() != nil:
		return false, ctx.Err()
	case err == nil:
		return true, nil
	case moved:
		return false, fmt.Errorf("--force-new-cluster was refused, because there could be two clusters: %w. To create "+
			"a separate cluster with this data, run `%s`. To run as a member again, remove the flag",
			err, s.dir.RecoverCommand())
	}
	s.log.Error("--force-new-cluster has no effect, because there could be two clusters. If the remaining members do "+
		"not form a quorum, 'kvorum recover' finds the best data directory", "reason", err, "data-dir", s.dir.Path)
	return false, nil
}

// addressList returns URLs in a form that does not depend on their order.
func addressList(urls []string) string { return strings.Join(slices.Sorted(slices.Values(urls)), ",") }
