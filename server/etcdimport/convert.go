package etcdimport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/internal/base/host"
	"github.com/kvorum/kvorum/internal/format/etcdwal"
	"github.com/kvorum/kvorum/server/bootstrap"
	"github.com/kvorum/kvorum/state"
)

// ConvertOptions have no defaults.
type ConvertOptions struct {
	Settings *config.Server

	// Listen serves the peer port and the metrics ports until stop is called, and returns how to connect to the peer
	// URLs of other members. It is called only if there are other members.
	Listen func(peers, metrics http.Handler) (dial DialFunc, stop func(), err error)

	// Ready is called when the member forwards its clients to etcd. It may be called repeatedly.
	Ready func()

	Logger *slog.Logger
}

// A DialFunc connects to a peer URL.
type DialFunc func(ctx context.Context, address string) (net.Conn, error)

// progressInterval is the time between two log lines about one step.
const progressInterval = 2 * time.Second

// Convert replaces the data of etcd in the data directory of a server, which can then start as the same member of
// the same cluster. If the cluster has other voters, Convert first waits until most of them run it too, and forwards
// clients to etcd meanwhile.
func Convert(ctx context.Context, o ConvertOptions) error {
	files, err := bootstrap.OpenConversion(o.Settings.DataDir, o.Settings.WALDir)
	if err != nil {
		return err
	}
	defer files.Close()
	if !files.Committed() {
		err := commit(ctx, o, files)
		if errors.Is(err, etcdwal.ErrInUse) {
			return fmt.Errorf("%w: stop it first", err)
		}
		if err != nil {
			return fmt.Errorf("convert the data of etcd in %s, which is unchanged: %w", o.Settings.DataDir, err)
		}
	}
	kept, err := files.Finish()
	if err != nil {
		return err
	}
	o.Logger.Info("replaced etcd; delete its files when you no longer need them for a rollback", "etcd-data-dir", kept)
	return nil
}

// conversion is the part of Convert during which etcd's files are in place, and locked.
type conversion struct {
	ConvertOptions
	files  *bootstrap.Conversion
	source *source
	read   Options // of source
	staged bool    // files has the converted log of this member
}

// commit commits the files with which the member continues.
func commit(ctx context.Context, o ConvertOptions, files *bootstrap.Conversion) (err error) {
	c := &conversion{ConvertOptions: o, files: files}
	c.read = Options{From: o.Settings.DataDir, WAL: o.Settings.WALDir, Progress: logProgress(o.Logger)}
	if c.source, err = open(ctx, c.read); err != nil {
		return err
	}
	defer c.source.close()
	s := c.source
	o.Logger.Info("found the data of etcd", "data-dir", c.read.From, "version", s.facts.version,
		"cluster-id", hex(s.log.Cluster), "member-id", hex(s.log.Member), "members", len(s.members.all),
		"last-term", s.log.LastTerm(), "last-entry", s.log.Last())
	if s.lostEntries() {
		o.Logger.Warn("the log of etcd ends before its database, so its last changes may be missing")
	}
	if free, needed := host.Look(c.read.From).DiskFree, s.neededBytes(); free > 0 && free < needed {
		o.Logger.Warn("the disk may be too small for the converted data", "free-bytes", free, "needed-bytes", needed)
	}

	if len(s.members.all) == 1 && s.isOnlyVoter() {
		err = c.stage(ctx, s.members.list())
	} else {
		err = c.swap(ctx)
	}
	if err != nil {
		return err
	}
	return files.Commit()
}

// isOnlyVoter reports whether no other member can have committed an entry that the log lacks.
func (s *source) isOnlyVoter() bool {
	return !slices.ContainsFunc(s.members.voters, func(ids []uint64) bool {
		return !slices.Equal(ids, []uint64{s.log.Member})
	})
}

// stage converts the data for a cluster with these members, unless that has been done.
func (c *conversion) stage(ctx context.Context, members []etcdMember) error {
	if c.staged {
		return nil
	}
	began, log := time.Now(), c.source.log
	c.Logger.Info("converting the data of etcd")
	var s Summary
	id := bootstrap.Identity{Cluster: log.Cluster, Member: log.Member}
	err := c.files.Stage(id, func(m *state.Machine, l *state.Loader) (err error) {
		s, err = c.source.load(ctx, c.read, genesis(log.Cluster, members), m, l)
		return err
	})
	if err != nil {
		return err
	}
	c.staged = true
	c.Logger.Info("converted the data of etcd", "revision", s.Revision, "keys", s.Keys, "leases", s.Leases,
		"users", s.Users, "v2-keys", s.V2Nodes, "took", time.Since(began))
	if len(s.V2Conflicts) > 0 {
		c.Logger.Warn("v2 keys were not converted, because v3 keys have the same names", "keys", s.V2Conflicts)
	}
	if len(s.Alarms) > 0 {
		c.Logger.Warn("the alarms of etcd were cleared", "alarms", s.Alarms)
	}
	return nil
}

// stageEmpty stages a member without data, which it receives from these members.
func (c *conversion) stageEmpty(members []etcdMember) error {
	var others config.InitialCluster
	for _, m := range members {
		others = append(others, config.Seed{Name: hex(m.ID), PeerURLs: m.PeerURLs})
	}
	id := bootstrap.Identity{Cluster: c.source.log.Cluster, Member: c.source.log.Member, Others: others.String()}
	return c.files.Stage(id, func(*state.Machine, *state.Loader) error { return nil })
}

// stageAlone stages a cluster of one for --force-new-cluster, unless the others could continue without it.
func (c *conversion) stageAlone(ctx context.Context, dial DialFunc) error {
	log := c.source.log
	o := bootstrap.Options{Settings: c.Settings, DialPeer: dial, Handler: new(bootstrap.Handler), Logger: c.Logger}
	id := bootstrap.Identity{Cluster: log.Cluster, Member: log.Member}
	if err := bootstrap.MayContinueAlone(ctx, o, id, genesis(log.Cluster, c.source.members.list()).Members); err != nil {
		return fmt.Errorf("--force-new-cluster was refused, because there could be two clusters: %w", err)
	}
	own := c.source.member()
	own.ID, own.IsLearner = log.Member, false
	c.Logger.Warn("removing all other members, because of --force-new-cluster")
	return c.stage(ctx, []etcdMember{own})
}

// logProgress returns an Options.Progress that logs how far the steps that take long have come.
func logProgress(log *slog.Logger) func(step string, done, total int64) {
	logged := time.Now()
	return func(step string, done, total int64) {
		if time.Since(logged) >= progressInterval {
			logged = time.Now()
			log.Info("reading the data of etcd", "step", step, "percent", min(100, 100*done/max(total, 1)))
		}
	}
}

func hex(id uint64) string { return strconv.FormatUint(id, 16) }
