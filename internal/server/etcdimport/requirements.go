package etcdimport

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/system/host"
)

// This file has the conditions for a conversion that both Convert and Check test.

const (
	// spareBytes is the disk space for the first log files and the reserve of a member.
	spareBytes = 128 << 20

	// runBytes is the least free space with which a member that has its data can start.
	runBytes = 32 << 20
)

// neededBytes estimates the disk space that a conversion needs. In a cluster, a member may have to store both a
// snapshot from another member and the data that it restores from it.
func (s *source) neededBytes() int64 {
	if len(s.members.all) == 1 {
		return s.file.Size() + spareBytes
	}
	return 2*s.file.Size() + spareBytes
}

// checkSpace returns an error unless the disk of the database has that many free bytes, and that of the log runBytes.
func checkSpace(o Options, needed int64) error {
	check := func(dir string, needed int64) error {
		if disk := host.Look(dir); disk.DiskBytes > 0 && disk.DiskFree < needed {
			return fmt.Errorf("the disk may be too small: %s needs %d MiB of free space, and has %d MiB. Free some "+
				"space, or defragment etcd", dir, needed>>20, disk.DiskFree>>20)
		}
		return nil
	}
	return cmp.Or(check(filepath.Dir(snapDir(o.From)), needed), check(o.logDir(), runBytes))
}

// checkName returns an error if the settings are those of another member, with which kvorum would refuse to start.
func (s *source) checkName(settings *config.Server) error {
	urls := slices.Sorted(slices.Values(settings.InitialAdvertisePeerURLs.Strings()))
	for _, m := range s.members.list() {
		if m.ID != s.log.Member && m.Name == settings.Name && slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), urls) {
			return fmt.Errorf("the data belongs to member %s, but the settings are those of %s: correct --name or "+
				"--data-dir", s.member().label(), m.Name)
		}
	}
	return nil
}

// checkContent returns an error if a conversion of the replayed data would hide damage or remove a protection.
func (s *source) checkContent(settings *config.Server, r *replay) error {
	for a := range r.alarms {
		if a.kind == pb.AlarmType_CORRUPT && !settings.ForceNewCluster {
			return fmt.Errorf("etcd has raised the CORRUPT alarm for member %s: replace the damaged member in etcd, "+
				"and run 'etcdctl alarm disarm'", cmp.Or(s.members.all[a.member].Name, hex(a.member)))
		}
	}
	_, authenticates, err := r.v2.describe()
	if authenticates && servedV2(settings) {
		return errors.New("authentication of the v2 API is enabled, and its users cannot be converted: create them " +
			"as v3 users, which kvorum uses for both APIs, and run 'ETCDCTL_API=2 etcdctl auth disable'. If no client " +
			"uses the v2 API, set --enable-v2=false instead")
	}
	return err
}

// checkJoin returns why this member must not set etcd's data aside to join the cluster of a running member.
func (s *source) checkJoin(dataDir string, r response) error {
	log := s.log
	committed, last := s.position(s.committed()), s.position(log.Last())
	var reason string
	switch {
	case r.outcome != nil && !r.outcome.Covers(committed, last):
		reason = fmt.Sprintf("it took over at entry %d of term %d, and etcd has continued here up to entry %d of "+
			"term %d", r.outcome.Log.Index, r.outcome.Log.Term, last.Index, last.Term)
	case !slices.Contains(strings.Split(r.awaited, ","), hex(log.Member)):
		reason = fmt.Sprintf("does not wait for member %x, which was removed, has run since, or has other data", log.Member)
	default:
		return nil
	}
	return fmt.Errorf("kvorum already runs cluster %x at %s, but %s. If that member has missed a rollback, stop it and "+
		"run 'kvorum rollback-to-etcd' on its data directory. To join its cluster instead, and give up the changes that "+
		"only etcd has, run `%s`, and start the server as before", log.Cluster, r.from, reason,
		bootstrap.RejoinCommand(dataDir, []string{r.from}))
}
