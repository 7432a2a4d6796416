package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/takeover"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// swap is a member of a cluster between the start of kvorum and the takeover. Package takeover makes its decisions.
type swap struct {
	*conversion

	// Shared by run and the HTTP handlers.
	report     atomic.Pointer[takeover.Report]
	rehearsal  atomic.Pointer[rehearsal] // nil until it is needed
	hashWanted atomic.Bool               // Another member waits for the hash of the rehearsal.
	adopting   atomic.Bool               // adopt is running

	// Owned by run.
	clients     *clientHandler
	others      *survey
	comparisons comparisons
	staged      bool  // The files for a takeover with the reported log are complete.
	verified    bool  // Most voters have confirmed the converted keys.
	problem     error // Why the keys are not verified; nil while that is undecided.
	remindAt    time.Time

	candidate   uint64          // the last result of takeover.Decide
	unadoptable map[uint64]bool // the members whose log could not be adopted since etcd last served
}

// swap returns when it has staged the files with which the member continues: the converted data if it takes over, or
// none if another member has.
func (c *conversion) swap(ctx context.Context) error {
	s := &swap{conversion: c, unadoptable: map[uint64]bool{}}
	s.comparisons = comparisons{
		log: c.Logger, timeout: c.source.hashTimeout(), pending: map[uint64]chan compared{}, narrowed: map[uint64]int64{},
	}
	if err := s.loadReport(); err != nil {
		return err
	}
	if !s.staged {
		if err := s.makeRoom(); err != nil {
			return err
		}
	}
	peers := http.Handler(http.HandlerFunc(s.servePeer))
	if c.Settings.ForceNewCluster { // The others must not count on a member that leaves them.
		peers = new(bootstrap.Handler)
	}
	c.stopProbes()
	dial, stop, err := c.Listen(peers, &c.phase)
	if err != nil {
		return err
	}
	defer stop()
	if c.Settings.ForceNewCluster {
		return c.stageAlone(ctx, dial)
	}
	return s.run(ctx, dial)
}

// loadReport sets the report to what is durable.
func (s *swap) loadReport() (err error) {
	var own *takeover.Report
	if own, s.staged, err = s.files.Candidacy(); err != nil {
		return err
	}
	if log := s.source.log; own == nil {
		own = &takeover.Report{
			Member: log.Member, Term: log.LastTerm(), Index: log.Last(), Voters: s.source.members.voters,
			CurrentTerm: max(log.Term, 1), Abstains: s.source.lostEntries() && !s.source.isOnlyVoter(),
		}
	}
	own.Fenced, own.Supports, err = s.files.Fenced()
	s.report.Store(own)
	return err
}

func (s *swap) updateReport(change func(*takeover.Report)) {
	r := *s.report.Load()
	change(&r)
	s.report.Store(&r)
}

// run takes a step whenever a member has responded or failed to.
func (s *swap) run(ctx context.Context, dial DialFunc) error {
	s.clients = &clientHandler{urls: s.Settings.ListenClientURLs, sockets: s.ClientSockets, log: s.Logger}
	if s.ClientSockets == nil {
		s.clients.sockets = new(socket.Pool)
		defer s.clients.sockets.Close()
	}
	defer s.clients.stopForwarding()
	if err := s.clients.hold(ctx); err != nil {
		return err
	}
	s.others = newSurvey(ctx, dial, s.source.log.Cluster, s.source.log.Member)
	defer func() {
		s.others.close()
		s.comparisons.running.Wait()
		s.rehearsal.Load().stop()
	}()
	s.others.add(s.source.members.list())
	for _, seed := range s.Settings.InitialCluster { // The log of a new member may be empty.
		if seed.Name != s.Settings.Name {
			s.others.add([]etcdMember{{PeerURLs: seed.PeerURLs}})
		}
	}
	for {
		if done, err := s.step(ctx); done || err != nil {
			return err
		}
		if err := s.others.next(); err != nil {
			return err
		}
	}
}

// step reports whether the member can continue with the staged files.
func (s *swap) step(ctx context.Context) (done bool, err error) {
	if running := s.others.running(); len(running) > 0 {
		return s.join(running)
	}
	s.checkRehearsal()
	if voters := s.others.etcdQuorum(); len(voters) > 0 {
		return false, s.forward(ctx, voters)
	}

	action, candidate := takeover.Decide(*s.report.Load(), s.others.reports())
	s.candidate = candidate
	if err := s.holdClients(ctx, candidate); err != nil {
		return false, err
	}
	idle := candidate == 0 && s.others.complete()
	if idle || action == takeover.Stand || s.hashWanted.Load() {
		s.startRehearsal(ctx)
	}
	switch action {
	case takeover.Adopt:
		if !s.unadoptable[candidate] {
			s.adopt(ctx, candidate)
		}
	case takeover.Stand:
		return false, s.stand()
	case takeover.Support:
		return false, s.support(candidate)
	case takeover.TakeOver:
		return true, s.takeOver(ctx)
	}
	return false, nil
}

// forward is the step while etcd has a quorum. Any problem is fatal then, so that an installer stops in time.
func (s *swap) forward(ctx context.Context, voters []etcdMember) error {
	s.others.hurried.Store(false)
	if err := cmp.Or(s.problem, s.checkRoomToRun(), s.clients.forward(ctx, voters)); err != nil {
		return err
	}
	fenced := s.report.Load().Fenced
	if s.staged && !fenced { // Another member was reverted, so etcd's log will grow beyond the staged one.
		s.rehearsal.Store(nil)
		if err := s.loadReport(); err != nil {
			return err
		}
	}
	clear(s.unadoptable)
	s.startRehearsal(ctx)
	if !s.verified && !fenced {
		s.enter(phaseRehearsing, 0)
	} else if s.enter(phaseForwarding, 0) {
		s.Ready()
	}
	return nil
}

func (s *swap) startRehearsal(ctx context.Context) {
	if s.rehearsal.Load() == nil && !s.report.Load().Fenced {
		s.rehearsal.Store(s.rehearse(ctx))
	}
}

// checkRehearsal compares a completed rehearsal with the other voters, and reports its state to them.
func (s *swap) checkRehearsal() {
	r := s.rehearsal.Load()
	if r == nil || s.report.Load().Fenced {
		return
	}
	switch {
	case isClosed(r.done):
		s.problem = r.err
	case s.verified, !isClosed(r.converted):
	case !s.comparisons.update(s.others, s.source.otherVoters(), r.hash):
		s.problem = nil
		s.Progress()
	default:
		if s.problem = s.source.verify(s.comparisons.results); s.problem == nil {
			s.verified = true
			s.Logger.Info("compared the converted keys with the other voters")
		}
	}
	open := isClosed(r.converted) && !isClosed(r.done)
	s.updateReport(func(own *takeover.Report) {
		own.Rehearsed = s.verified && open && !s.unadoptable[s.candidate]
		own.Unfit = s.problem != nil && !errors.Is(s.problem, errUnconfirmed)
	})
}

// adopt completes the rehearsal with the newer log of another member, and compares the result with that member's
// database. If that fails, the other member converts its data.
func (s *swap) adopt(ctx context.Context, candidate uint64) {
	s.adopting.Store(true)
	defer s.adopting.Store(false)
	from, r := s.others.swapped(candidate), s.rehearsal.Load()
	peer := newPeerClient(s.others.dial, s.source.log.Cluster, from.from)
	defer peer.close()
	q := entriesRequest{After: s.source.position(s.source.committed()), Last: from.report.Log(), Verifies: true}
	err := fetchDatabase(ctx, peer, s.source.hashTimeout(), func(db *ownerDatabase) error {
		return fetchEntries(ctx, peer, q, func(entries iter.Seq2[etcdwal.Entry, error]) error {
			return s.finish(ending{entries: entries, last: q.Last, members: from.members, database: db})
		})
	})
	if err != nil {
		s.Logger.Warn("could not continue the rehearsal with the log of another member, which converts its own data "+
			"instead", "member", s.name(candidate), "error", err)
		s.unadoptable[candidate] = true
		if isClosed(r.done) {
			s.rehearsal.Store(nil)
		}
	}
	s.updateReport(func(own *takeover.Report) {
		own.Rehearsed = false
		if err == nil {
			own.Term, own.Index, own.Voters, own.Adopted = q.Last.Term, q.Last.Index, from.report.Voters, true
		}
	})
}

// finish stages the files for a takeover. That takes time, so the other members must then be surveyed again.
func (s *swap) finish(e ending) error {
	for _, r := range append(s.others.reports(), *s.report.Load()) {
		e.term = max(e.term, r.CurrentTerm)
	}
	err := s.rehearsal.Load().finish(e)
	s.staged = err == nil
	s.others.forget()
	return err
}

// stand takes the next step towards asking for votes. The fence comes last, because only an operator can remove it.
func (s *swap) stand() error {
	if !s.staged {
		switch {
		case errors.Is(s.problem, errUnconfirmed): // etcd has no quorum, so waiting would only prolong the outage.
			s.Logger.Warn("no voter has different keys, but too few could confirm those of this member")
		case !s.verified || s.problem != nil:
			return nil
		}
		return s.finish(s.source.ownEnding(s.source.members.list()))
	}
	if err := s.checkRoomToRun(); err != nil {
		return err
	}
	if err := s.files.Stand(*s.report.Load()); err != nil {
		return err
	}
	s.fenced(0)
	return nil
}

// support votes for a candidate, if this member will be able to store its data.
func (s *swap) support(candidate uint64) error {
	if !s.report.Load().Fenced { // A former candidate needs its files until its vote is durable.
		if err := s.makeRoom(); err != nil {
			return err
		}
	}
	if err := s.files.Fence(candidate); err != nil {
		return err
	}
	s.fenced(candidate)
	return nil
}

func (s *swap) fenced(supports uint64) {
	s.problem = nil
	s.updateReport(func(own *takeover.Report) {
		own.Fenced, own.Supports, own.Rehearsed, own.Unfit = true, supports, false, false
	})
	s.Logger.Info("etcd can no longer start on this member", "voted-for", hex(cmp.Or(supports, s.source.log.Member)),
		"rollback", s.rollbackCommand())
}

// takeOver makes sure that the files of the winner are staged.
func (s *swap) takeOver(ctx context.Context) error {
	switch {
	case s.staged:
		return s.checkRoomToRun()
	case s.report.Load().Adopted:
		return errors.New("this member has won the takeover, but its converted files were deleted")
	}
	return s.stage(ctx, s.source.members.list())
}

// makeRoom deletes converted files, and checks that the disk has room for a conversion or another member's data.
func (s *swap) makeRoom() error {
	s.rehearsal.Swap(nil).stop()
	s.staged = false
	if err := s.files.Discard(); err != nil {
		return err
	}
	if s.Settings.ForceNewCluster {
		return s.checkRoomToRun()
	}
	return checkSpace(s.read, s.source.neededBytes())
}

// join stages a member without data for the cluster that has taken over. It fails if no running member may be joined.
func (s *swap) join(running []response) (done bool, err error) {
	for _, r := range running {
		if err = s.source.checkJoin(s.Settings.DataDir, r); err == nil {
			if err := s.makeRoom(); err != nil {
				return false, err
			}
			s.Logger.Info("joining the members that have taken over from etcd", "peer-url", r.from)
			return true, s.stageEmpty(r)
		}
	}
	if !s.others.complete() {
		return false, nil
	}
	return false, err
}
