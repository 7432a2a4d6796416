package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// forceTimeout is the time after which an unreachable member counts as lost. The DNS name of a new pod does not
// resolve immediately.
const forceTimeout = time.Minute

// MayContinueAlone returns an error unless this member may continue alone, as --force-new-cluster requests. members
// is the membership stored in its data.
//
// While a majority of voters runs, the cluster continues without this member, so there would be two clusters. With
// --initial-cluster-state=auto, all members usually share their flags, so every member with data would force its own
// cluster. In that mode, no other reachable member may have data.
func MayContinueAlone(ctx context.Context, o Options, own Identity, members []state.Member) error {
	o.Handler.waiting.Store(&waiting{name: o.Settings.Name})
	defer o.Handler.waiting.Store(nil)
	if err := majorityRuns(ctx, o, own, members); err != nil || o.Settings.InitialClusterState != "auto" {
		return err
	}
	j := newJoiner(o)
	j.reachTimeout = forceTimeout
	return j.mayForce(ctx)
}

// majorityRuns returns an error if enough other voters run to go on without this one.
func majorityRuns(ctx context.Context, o Options, own Identity, members []state.Member) error {
	voters, asked, running := 0, 0, 0
	responses := make(chan bool)
	for _, m := range members {
		if m.Learner {
			continue
		}
		voters++
		if uint64(m.ID) != own.Member {
			asked++
			go func() {
				responses <- slices.ContainsFunc(m.PeerURLs, func(address string) bool { return o.holdsData(ctx, own.Cluster, address) })
			}()
		}
	}
	for range asked {
		if <-responses {
			running++
		}
	}
	if running > voters/2 {
		return fmt.Errorf("%d of the %d voters are running and form a quorum without this member: if it is to continue alone, stop them first", running, voters)
	}
	return ctx.Err()
}

// holdsData reports whether a member with data of a cluster responds at an address. A member that is itself waiting
// in MayContinueAlone counts.
func (o Options) holdsData(ctx context.Context, cluster uint64, address string) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	header, _, err := exchange(ctx, o.DialPeer, address, http.MethodGet, "/members", nil)
	if err == nil {
		return header.Get(clusterHeader) == strconv.FormatUint(cluster, 16)
	}
	return header.Get(nameHeader) != "" && header.Get(bootstrapperHeader) == ""
}

// mayForce waits until every other member in --join has confirmed that it has no data. Members that stay unreachable
// for reachTimeout count as lost. If one returns later, it finds this member.
func (j *joiner) mayForce(ctx context.Context) error {
	for began := time.Now(); ; {
		unknown, starting := false, ""
		for _, address := range j.addresses(j.PeerScheme) {
			if slices.Contains(j.request.PeerURLs, address) {
				continue
			}
			one, cancel := context.WithTimeout(ctx, requestTimeout)
			header, _, err := exchange(one, j.DialPeer, address, http.MethodGet, "/members", nil)
			cancel()
			response := (*statusError)(nil)
			switch answered := errors.As(err, &response); {
			case header.Get(bootstrapperHeader) != "", header.Get(rejoinHeader) != "": // it has no data that it may use
			case err != nil && !answered:
				unknown = true
			case answered && response.code == http.StatusServiceUnavailable && header.Get(nameHeader) == "":
				unknown, starting = true, address
			default:
				return fmt.Errorf("%s has data, too", address)
			}
		}
		switch late := time.Since(began) > j.reachTimeout; {
		case late && starting != "":
			return fmt.Errorf("%s is starting, and may have data, too", starting)
		case late || !unknown:
			return ctx.Err()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(joinInterval):
		}
	}
}
