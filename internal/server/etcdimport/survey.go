package etcdimport

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/server/takeover"
	"github.com/kvorum/kvorum/internal/system/pause"
)

// Both etcd and kvorum list their members at membersPath on the peer port, with the cluster ID in clusterHeader.
const (
	membersPath   = "/members"
	clusterHeader = "X-Etcd-Cluster-ID"
)

// surveyAgent distinguishes the requests of a survey from those of etcd.
const surveyAgent = "kvorum-swap"

const (
	// pollInterval is half of etcd's default heartbeat interval, so a member notices a stopped peer as soon as etcd could.
	pollInterval = 50 * time.Millisecond

	// hurriedInterval applies while writes pause. The takeover then waits for four polls in turn: for the newest log,
	// the fence, the vote and the running winner. Together they take less than one pollInterval.
	hurriedInterval = pollInterval / 5

	// pollTimeout is three of etcd's default election timeouts. A member that is silent for so long has no part in its
	// quorum either.
	pollTimeout = 3 * time.Second

	responseBytesMax = 1 << 20
)

// program is what responds at a peer URL.
type program int

const (
	nothing       program = iota // no response, or one from a starting program or another cluster
	etcd                         // a running etcd member
	swappedMember                // kvorum, before the takeover
	kvorum                       // a running kvorum member
)

// response is the result of one request to a peer URL.
type response struct {
	from    string    // the peer URL
	asked   time.Time // when the request began
	program program
	members []etcdMember
	report  takeover.Report   // set only for a swappedMember
	awaited string            // takeover.AwaitedHeader of a kvorum member
	outcome *takeover.Outcome // nil unless a kvorum member has recorded its takeover
	err     error             // why nothing responds, if that is known
}

// survey polls the peer URLs of the other members, and of all members that those list. Only one goroutine may call
// its methods.
type survey struct {
	ctx          context.Context
	cancel       context.CancelFunc
	dial         DialFunc
	cluster, own uint64

	hurried atomic.Bool // the takeover has begun, so the polls of swapped members use hurriedInterval

	polls    sync.WaitGroup
	received chan response
	polled   map[string]bool     // peer URLs
	latest   map[string]response // by peer URL
	since    time.Time           // responses to earlier requests are dropped
}

func newSurvey(ctx context.Context, dial DialFunc, cluster, own uint64) *survey {
	s := &survey{
		dial: dial, cluster: cluster, own: own,
		received: make(chan response), polled: map[string]bool{}, latest: map[string]response{},
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s
}

func (s *survey) close() {
	s.cancel()
	s.polls.Wait()
}

// add begins to poll the peer URLs that are new.
func (s *survey) add(members []etcdMember) {
	for _, m := range members {
		for _, address := range m.PeerURLs {
			if m.ID != s.own && !s.polled[address] {
				s.polled[address] = true
				s.polls.Go(func() { s.poll(address) })
			}
		}
	}
}

// next waits for the next response, but no longer than pollInterval.
func (s *survey) next() error {
	select {
	case r := <-s.received:
		if !r.asked.Before(s.since) {
			s.latest[r.from] = r
			s.add(r.members)
		}
		return nil
	case <-time.After(pollInterval):
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

// forget drops all responses to the requests that have begun so far.
func (s *survey) forget() {
	clear(s.latest)
	s.since = time.Now()
}

// complete reports whether a request to each peer URL has ended.
func (s *survey) complete() bool { return len(s.latest) == len(s.polled) }

// running returns the responses of running kvorum members.
func (s *survey) running() (all []response) {
	for _, r := range s.latest {
		if r.program == kvorum {
			all = append(all, r)
		}
	}
	return all
}

// find returns the response of a member, and whether it runs.
func (s *survey) find(m etcdMember) (response, bool) {
	for _, address := range m.PeerURLs {
		if r := s.latest[address]; r.program != nothing {
			return r, true
		}
	}
	return response{}, false
}

// swapped returns the response with the report of a member.
func (s *survey) swapped(id uint64) response {
	for _, r := range s.latest {
		if r.program == swappedMember && r.report.Member == id {
			return r
		}
	}
	return response{}
}

// failures returns the peer URLs that cannot be reached, with the errors.
func (s *survey) failures() (all []string) {
	for _, address := range slices.Sorted(maps.Keys(s.latest)) {
		if err := s.latest[address].err; err != nil {
			all = append(all, address+": "+err.Error())
		}
	}
	return all
}

// reports returns the reports of the other swapped members.
func (s *survey) reports() (all []takeover.Report) {
	for _, r := range s.latest {
		known := slices.ContainsFunc(all, func(o takeover.Report) bool { return o.Member == r.report.Member })
		if r.program == swappedMember && r.report.Member != s.own && !known {
			all = append(all, r.report)
		}
	}
	return all
}

// etcdQuorum returns the voters that run etcd, if they are most of those that one of them lists.
func (s *survey) etcdQuorum() []etcdMember {
	runsEtcd := func(address string) bool { return s.latest[address].program == etcd }
	for _, r := range s.latest {
		voters := slices.DeleteFunc(slices.Clone(r.members), func(m etcdMember) bool { return m.IsLearner })
		running := slices.DeleteFunc(slices.Clone(voters), func(m etcdMember) bool {
			return !slices.ContainsFunc(m.PeerURLs, runsEtcd)
		})
		// An etcd that has lost its data directory may have bootstrapped another cluster with the same ID.
		listsUs := slices.ContainsFunc(r.members, func(m etcdMember) bool { return m.ID == s.own })
		if r.program == etcd && listsUs && len(running) > len(voters)/2 {
			return running
		}
	}
	return nil
}

// poll sends requests to a peer URL until the survey is closed.
func (s *survey) poll(address string) {
	peer := newPeerClient(s.dial, s.cluster, address)
	defer peer.close()
	swapped := false // the last response came from a swapped member
	for {
		asked := time.Now()
		r := s.ask(peer)
		r.from, r.asked = address, asked
		select {
		case s.received <- r:
		case <-s.ctx.Done():
		}
		if r.program != nothing {
			swapped = r.program == swappedMember
		}
		interval := pollInterval
		if swapped && s.hurried.Load() {
			interval = hurriedInterval
		}
		if !pause.For(s.ctx, interval) {
			return
		}
	}
}

// ask returns a response without a program unless a member of the cluster responds.
func (s *survey) ask(peer peerClient) response {
	ctx, cancel := context.WithTimeout(s.ctx, pollTimeout)
	defer cancel()
	resp, err := peer.get(ctx, membersPath, nil)
	if err != nil {
		return response{err: err}
	}
	defer resp.Body.Close()
	var r response
	body, err := io.ReadAll(io.LimitReader(resp.Body, responseBytesMax))
	if err != nil || resp.Header.Get(clusterHeader) != hex(s.cluster) || json.Unmarshal(body, &r.members) != nil {
		return response{}
	}

	switch awaited := resp.Header.Values(takeover.AwaitedHeader); {
	case json.Unmarshal([]byte(resp.Header.Get(takeover.ReportHeader)), &r.report) == nil:
		r.program = swappedMember
	case resp.StatusCode != http.StatusOK:
		return response{}
	case slices.Equal(awaited, []string{""}) && !slices.ContainsFunc(r.members, etcdMember.hasStarted):
		return response{} // A member has lost its data directory, and waits for the others to bootstrap.
	case len(awaited) > 0:
		r.program, r.awaited = kvorum, awaited[0]
		if text := resp.Header.Get(takeover.OutcomeHeader); text != "" {
			if err := json.Unmarshal([]byte(text), &r.outcome); err != nil {
				return response{err: err}
			}
		}
	default:
		r.program = etcd
	}
	return r
}
