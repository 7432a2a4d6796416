package etcdimport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/kvorum/kvorum/internal/backup/etcdwal"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/transport/socket"
)

// ConvertOptions configures Convert. Only the fields that say so may be nil.
type ConvertOptions struct {
	Settings *config.Server

	// Listen serves the peer port and the metrics ports until stop is called, and returns how to connect to the peer
	// URLs of other members. It is called only if there are other members.
	Listen func(peers, metrics http.Handler) (dial DialFunc, stop func(), err error)

	// Probes serves health checks until stop is called, which happens before Listen. It may be nil.
	Probes func(http.Handler) (stop func(), err error)

	// ClientSockets has the sockets of the client URLs. If it is nil, Convert opens and closes them.
	ClientSockets *socket.Pool

	// Ready is called when the member has rehearsed, and forwards its clients to etcd. It may be called repeatedly.
	Ready func()

	// Progress is called every few seconds while the conversion advances. It may be nil.
	Progress func()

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
		c := newConversion(o, files)
		err := c.commit(ctx)
		if errors.Is(err, etcdwal.ErrInUse) {
			return fmt.Errorf("%w: stop it first", err)
		}
		if err != nil {
			return fmt.Errorf("convert the data of etcd in %s, which is unchanged: %w. %s", o.Settings.DataDir, err,
				c.rollbackAdvice())
		}
	}
	kept, err := files.Finish()
	if err != nil {
		return err
	}
	o.Logger.Info("replaced etcd; delete its files when you no longer need them for a rollback", "etcd-data-dir", kept,
		"rollback", bootstrap.RollbackCommand(o.Settings.DataDir, o.Settings.WALDir))
	return nil
}

// conversion is the part of Convert during which etcd's files are in place, and locked.
type conversion struct {
	ConvertOptions
	files  *bootstrap.Conversion
	source *source
	read   Options // how source is read

	phase      currentPhase
	stopProbes func() // may be called repeatedly
}

func newConversion(o ConvertOptions, files *bootstrap.Conversion) *conversion {
	c := &conversion{ConvertOptions: o, files: files, stopProbes: func() {}}
	var notified atomic.Int64 // in Unix nanoseconds
	c.Progress = func() {
		if now := time.Now(); o.Progress != nil && now.Sub(time.Unix(0, notified.Load())).Abs() >= progressInterval {
			notified.Store(now.UnixNano())
			o.Progress()
		}
	}
	log := logProgress(o.Logger)
	c.read = Options{From: o.Settings.DataDir, WAL: o.Settings.WALDir, Progress: func(step string, done, total int64) {
		c.Progress()
		log(step, done, total)
	}}
	return c
}

// commit commits the files with which the member continues.
func (c *conversion) commit(ctx context.Context) (err error) {
	if datadir.HasOwn(c.read.From, datadir.Rejoin) {
		return c.commitRejoin(ctx)
	}
	if c.Probes != nil {
		stop, err := c.Probes(&c.phase)
		if err != nil {
			return err
		}
		c.stopProbes = sync.OnceFunc(stop)
		defer c.stopProbes()
	}
	if c.source, err = open(ctx, c.read); err != nil {
		return c.adviseRejoin(ctx, err)
	}
	defer c.source.close()
	s := c.source
	c.Logger.Info("found the data of etcd", "data-dir", c.read.From, "version", s.facts.version,
		"cluster-id", hex(s.log.Cluster), "member-id", hex(s.log.Member), "members", len(s.members.all),
		"last-term", s.log.LastTerm(), "last-entry", s.log.Last())
	if s.lostEntries() {
		c.Logger.Warn("the log of etcd ends before its database, so its last changes may be missing")
	}
	if err := s.checkName(c.Settings); err != nil {
		return err
	}

	if len(s.members.all) == 1 && s.isOnlyVoter() {
		err = c.stage(ctx, s.members.list())
	} else {
		err = c.swap(ctx)
	}
	if err != nil {
		return err
	}
	return c.files.Commit()
}

// adviseRejoin adds to an error in reading etcd's files how the member of a cluster continues without them.
func (c *conversion) adviseRejoin(ctx context.Context, err error) error {
	var urls []string
	for _, seed := range c.Settings.InitialCluster {
		if seed.Name != c.Settings.Name {
			urls = append(urls, seed.PeerURLs...)
		}
	}
	if len(urls) == 0 || ctx.Err() != nil || errors.Is(err, etcdwal.ErrInUse) {
		return err
	}
	return fmt.Errorf("%w. If the files are damaged and the other members have taken over, run `%s`, and start the "+
		"server as before", err, bootstrap.RejoinCommand(c.Settings.DataDir, urls))
}

// commitRejoin commits an empty member, which the server then replaces by a new one. The operator has given up etcd's
// data with "kvorum rejoin", so it may be damaged.
func (c *conversion) commitRejoin(ctx context.Context) error {
	if s, err := open(ctx, c.read); err == nil {
		defer s.close()
	} else if errors.Is(err, etcdwal.ErrInUse) || ctx.Err() != nil {
		return err
	}
	if err := c.files.Stage(bootstrap.NewIdentity(), loadNothing); err != nil {
		return err
	}
	return c.files.Commit()
}

func (c *conversion) rollbackCommand() string {
	return bootstrap.RollbackCommand(c.Settings.DataDir, c.Settings.WALDir)
}

// rollbackAdvice returns the instructions for rolling this member back to etcd.
func (c *conversion) rollbackAdvice() string {
	if fenced, _, err := c.files.Fenced(); fenced || err != nil {
		return fmt.Sprintf("To undo the swap of this member, stop it, run `%s`, and start etcd", c.rollbackCommand())
	}
	return "To undo the swap of this member, put etcd back"
}

func (c *conversion) checkRoomToRun() error { return checkSpace(c.read, runBytes) }

// isOnlyVoter reports whether no other member can have committed an entry that the log lacks.
func (s *source) isOnlyVoter() bool {
	return !slices.ContainsFunc(s.members.voters, func(ids []uint64) bool {
		return !slices.Equal(ids, []uint64{s.log.Member})
	})
}

// stage converts the data and the whole log for a cluster with these members.
func (c *conversion) stage(ctx context.Context, members []etcdMember) error {
	r := c.rehearse(ctx)
	defer r.stop()
	if err := r.finish(c.source.ownEnding(members)); err != nil {
		return err
	}
	return c.checkRoomToRun()
}

// stageEmpty stages a member without data, which it receives from the cluster of a running member.
func (c *conversion) stageEmpty(running response) error {
	var others config.InitialCluster
	for _, m := range running.members {
		others = append(others, config.Seed{Name: hex(m.ID), PeerURLs: m.PeerURLs})
	}
	log := c.source.log
	id := bootstrap.Identity{Cluster: log.Cluster, Member: log.Member, Others: others.String(), Source: running.from}
	return c.files.Stage(id, loadNothing)
}

func loadNothing(*state.Machine, *state.Loader) error { return nil }

// stageAlone stages a cluster of one for --force-new-cluster, unless the others could continue without it.
func (c *conversion) stageAlone(ctx context.Context, dial DialFunc) error {
	log := c.source.log
	o := bootstrap.Options{Settings: c.Settings, DialPeer: dial, Handler: new(bootstrap.Handler), Logger: c.Logger}
	id := bootstrap.Identity{Cluster: log.Cluster, Member: log.Member}
	if err := bootstrap.MayContinueAlone(ctx, o, id, genesis(log.Cluster, c.source.members.list()).Members); err != nil {
		return fmt.Errorf("--force-new-cluster was refused, because there could be two clusters: %w", err)
	}
	if candidacy, _, err := c.files.Candidacy(); err != nil || candidacy != nil {
		return cmp.Or(err, errors.New("this member has asked for votes, so --force-new-cluster requires a rollback first"))
	}
	own := c.source.member()
	own.ID, own.IsLearner = log.Member, false
	c.Logger.Warn("removing all other members, because of --force-new-cluster")
	return c.stage(ctx, []etcdMember{own})
}

// logProgress returns an Options.Progress that logs at most once per progressInterval.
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
