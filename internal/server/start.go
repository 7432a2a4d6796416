package server

import (
	"context"
	"errors"
	"math"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// planStart completes the plan of the start, and waits for its addresses before any file changes. If the data directory
// belongs to etcd, it converts that and returns the plan for the result.
func (s *Server) planStart(ctx context.Context, start *bootstrap.Start) (*bootstrap.Start, error) {
	if err := s.settleHost(ctx, start); err != nil {
		return nil, err
	}
	if start.HasData() { // No need to reserve the ports: this start changes no file before they are open.
		return start, nil
	}
	if other := stoppedNeighbor(s.Settings); other != "" {
		s.log.Warn("this member starts without data, because its data directory depends on --name; to continue with the "+
			"data under another name, stop it and set --data-dir", "data-dir", s.Settings.DataDir, "other-data-dir", other)
	}
	if err := s.ports.reserve(ctx, s.Settings); err != nil || start.Action != startup.Convert {
		return start, err
	}
	if err := s.convertEtcdData(ctx); err != nil {
		return nil, err
	}
	return bootstrap.Inspect(s.Settings, s.log)
}

// openMember carries out the plan of the start, and opens the member.
func (s *Server) openMember(
	ctx context.Context, start *bootstrap.Start, joining *bootstrap.Handler,
) (_ *member.Member, err error) {
	o := bootstrapOptions(s.Settings, s.listeners, joining, s.log)
	var genesis state.Genesis
	if !start.HasData() {
		if err := s.checkBootstrap(ctx); err != nil {
			return nil, err
		}
		if genesis, err = start.Identify(ctx, o, s.dir); err != nil {
			return nil, err
		}
		if err := s.preparePassword(genesis); err != nil {
			return nil, err
		}
	} else if len(s.Settings.Join) > 0 {
		s.log.Info("this member already belongs to a cluster; --join has no effect", "data-dir", s.dir.Path)
	}

	if err := s.identifyWitness(ctx); err != nil {
		return nil, err
	}
	s.listeners.identify(s.Settings, s.dir.Identity.Member)
	options := memberOptions(s.Settings, s.dir, genesis, s.listeners, s.metrics, s.log)
	options.Latency, options.Tracer, options.Replica.Log.WAL.DiskThread = s.latency, s.tracer, s.diskThread
	forced := s.Settings.ForceNewCluster // The flag is recorded also if there is nothing to force.
	if start.Action == startup.Force {
		options.Check = func(v *state.View) error {
			now, err := s.mayForce(ctx, o, v)
			forced = now || s.dir.Identity.Forced
			return err
		}
		options.MayForce = func([]state.Member) bool { return forced }
	}
	m, err := s.openStorage(ctx, options)
	if err != nil {
		return nil, err
	}
	if forced && !options.ForceNew {
		s.log.Warn("--force-new-cluster has no effect: it was applied already, or there was no data. Remove the flag. It takes effect again only after one start without it", "data-dir", s.dir.Path)
	}
	// Save the identity only after the storage is open. After a crash in between, the next start safely repeats the
	// open.
	id := s.dir.Identity
	id.Started, id.Forced, id.ForcedAt, id.Certified = true, forced, "", s.Settings.PeerTLS.Cluster
	if forced {
		id.ForcedAt = addressList(s.Settings.InitialAdvertisePeerURLs.Strings())
	}
	if id != s.dir.Identity {
		if err := s.dir.SaveIdentity(id); err != nil {
			return nil, errors.Join(err, m.Close())
		}
	}
	if err := s.dir.Joined(); err != nil {
		return nil, errors.Join(err, m.Close())
	}
	if threshold := s.Settings.BootstrapDefragMegabytes; threshold > 0 {
		if err := m.ReclaimDisk(ctx, int64(min(threshold<<20, math.MaxInt64))); err != nil {
			return nil, errors.Join(err, m.Close())
		}
	}
	return m, nil
}

// keepEtcdLayout updates the links of a data directory with etcd's layout.
func (s *Server) keepEtcdLayout() {
	dataDir := s.configured.DataDir
	if err := s.dir.KeepEtcdLayout(dataDir, s.Settings.DataDirLinks); err != nil {
		s.log.Warn("could not complete etcd's layout: never start etcd or an earlier version on this data directory",
			"data-dir", dataDir, "error", err)
	}
}
