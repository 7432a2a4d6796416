package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/server/startup"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// Start is the plan of a starting server. Inspect makes it without changing a file. The server then validates its
// settings, and calls Prepare, Open and Identify in that order.
type Start struct {
	Action startup.Action

	// Dir is the directory for the files of the member: the data directory, or its subdirectory in etcd's layout.
	Dir string

	// Identity is zero if the directory is new, or if its data is to be set aside.
	Identity Identity

	dataDir     string
	found       startup.Directory
	rejoin      *rejoinRequest // nil unless found.Rejoin is set
	stopReason  string         // content of the file datadir.Stopped
	identityErr error          // why the identity cannot be read
}

var errRemoved = fmt.Errorf("%w and cannot return: replace it with a new one, as 'kvorum rejoin --help' describes",
	member.ErrRemoved)

// Inspect reads the data directory of a server, and decides how it starts. It returns an error if the server must not
// start, or if a file that the decision depends on cannot be read.
func Inspect(s *config.Server, log *slog.Logger) (*Start, error) {
	p, err := readStart(s, memberDir(s), log)
	if err == nil {
		_, err = p.decide(s)
	}
	if err != nil {
		return nil, err
	}
	return p, nil
}

func readStart(s *config.Server, dir string, log *slog.Logger) (p *Start, err error) {
	p = &Start{Dir: dir, dataDir: s.DataDir}
	if err := checkWritable(dir); err != nil {
		return nil, err
	}
	if p.found.EtcdData, err = readLayout(s.DataDir); err != nil {
		return nil, err
	}
	if err := p.readRejoin(s.WALDir); err != nil || p.found.EtcdData {
		return p, err
	}
	if err := checkEtcdLayout(dir, log); err != nil {
		return nil, err
	}
	reason, stopped, err := readMarker(dir, stoppedName)
	if err != nil {
		return nil, err
	}
	p.stopReason, p.found.Stopped = strings.TrimSpace(string(reason)), stopped

	d := DataDir{Path: dir}
	if p.identityErr = d.read(); p.identityErr == nil && d.Identity != (Identity{}) {
		id := d.Identity
		p.Identity, p.found.Role = id, role(id.Witness, id.Replica)
		p.found.Started, p.found.Restored, p.found.Removed, p.found.Forced = id.Started, id.Restored, id.Removed, id.Forced
	}
	return p, nil
}

// readRejoin reads the request to rejoin. It first looks at the top of the data directory, for a request made before
// the directory had etcd's layout.
func (p *Start) readRejoin(walDir string) (err error) {
	p.rejoin, err = readRejoin(p.dataDir)
	if p.rejoin == nil && err == nil && p.Dir != p.dataDir {
		p.rejoin, err = readRejoin(p.Dir)
	}
	switch r := p.rejoin; {
	case r == nil:
	case r.Emptied:
		p.found.Rejoin = startup.Moved
	case isDir(filepath.Join(p.Dir, r.Kept)), walDir != "" && isDir(filepath.Join(walDir, r.Kept)):
		p.found.Rejoin = startup.Moving
	default:
		p.found.Rejoin = startup.Requested
	}
	return err
}

// readMarker reads a file that need not exist.
func readMarker(dir, name string) (content []byte, exists bool, err error) {
	content, err = os.ReadFile(filepath.Join(dir, name))
	switch {
	case isAbsent(err):
		return nil, false, nil
	case errors.Is(err, fs.ErrPermission):
		return nil, false, datadir.ExplainDenial(err, dir)
	}
	return content, err == nil, err
}

// isAbsent reports whether an error proves that a file does not exist.
func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func role(witness, replica bool) startup.Role {
	switch {
	case witness:
		return startup.Witness
	case replica:
		return startup.ReadReplica
	}
	return startup.Ordinary
}

// decide sets Action, and returns the error of a refusal.
func (p *Start) decide(s *config.Server) (reason startup.Reason, _ error) {
	p.Action, reason = startup.Decide(p.found, startup.Flags{
		Role: role(s.Witness, s.Replica), Convert: s.ConvertEtcdData, Force: s.ForceNewCluster, Join: len(s.Join) > 0,
		Existing: s.InitialClusterState == "existing", Auto: s.InitialClusterState == "auto",
	})
	switch {
	case p.Action == startup.Refuse:
		return reason, p.refusal(s, reason)
	case p.Action == startup.Rejoin && p.found.Rejoin != startup.Moved:
		p.Identity = Identity{} // It is set aside with the data, even if it is damaged.
		return 0, nil
	}
	return 0, p.identityErr
}

func (p *Start) refusal(s *config.Server, reason startup.Reason) error {
	switch reason {
	case startup.UnconvertedData:
		return etcdDataError(p.dataDir)
	case startup.ForceContradictsRejoin:
		return fmt.Errorf("--force-new-cluster continues with the data in %s, but 'kvorum rejoin' has requested to "+
			"replace it: remove the flag, or delete %s", p.Dir, filepath.Join(p.Dir, rejoinName))
	case startup.StoppedEarlier:
		return fmt.Errorf("%s. This was found at an earlier start; to start with this data anyway, delete %s",
			p.stopReason, filepath.Join(p.Dir, stoppedName))
	case startup.WrongRole:
		d := DataDir{Path: p.Dir, Identity: p.Identity}
		return cmp.Or(d.CheckWitness(s.Witness), d.CheckReplica(s.Replica), fmt.Errorf("%s contains the data of an "+
			"etcd server, which cannot become a witness or a read replica: choose another --data-dir", p.dataDir))
	}
	return errRemoved
}

// Prepare makes the first changes to the directory: it completes the steps of a rejoin that need no other member. It
// sets DataDir in the settings to p.Dir and, for a rejoin, the settings with which the server joins.
func (p *Start) Prepare(s *config.Server, log *slog.Logger) error {
	s.DataDir = p.Dir
	if id := p.Identity; id.Restored && !id.Converted && len(s.InitialCluster) <= 1 && !s.PeerTLS.Cluster {
		log.Info("this member bootstraps a restored cluster; run this command on each former member",
			"command", "kvorum rejoin --join "+shell.Quote(strings.Join(s.InitialAdvertisePeerURLs.Strings(), ",")))
	}
	if p.Action != startup.Rejoin && p.rejoin == nil {
		return nil
	}
	if err := moveRejoin(p.dataDir, p.Dir); err != nil {
		return err
	}
	d := &DataDir{Path: p.Dir}
	if err := d.acquire(); err != nil {
		return err
	}
	defer d.Close()
	switch {
	case p.Action != startup.Rejoin: // The previous run ended just before it would have deleted the request.
		return d.Joined()
	case p.rejoin == nil:
		log.Info("this member was removed from the cluster; it joins again as a new one", "data-dir", d.Path)
		request, err := d.requestRejoin(s.Join, "")
		if err != nil {
			return err
		}
		p.rejoin = &request
	case p.found.Rejoin == startup.Moving:
		if err := d.empty(p.rejoin, s.WALDir, log); err != nil {
			return err
		}
	}
	s.Join = p.rejoin.Join
	if p.rejoin.Token != "" {
		s.JoinToken = p.rejoin.Token
	} else if a, err := certificate.OpenAuthority(certificate.Dir(d.Path)); err == nil {
		s.JoinToken = a.NewJoinToken(time.Now()).String() // The token only confirms the CA; it is never sent.
	}
	return nil
}

// Open creates and locks the directory. It fails if another process has changed the identity since Inspect.
func (p *Start) Open() (*DataDir, error) {
	d, err := lockDataDir(datadir.Find(p.Dir))
	if err == nil && d.Identity != p.Identity {
		return nil, errors.Join(fmt.Errorf("another process changed %s during the start: start the server again", p.Dir),
			d.Close())
	}
	return d, err
}

// HasData reports whether the member continues with the data in the directory.
func (p *Start) HasData() bool { return p.Action == startup.Resume || p.Action == startup.Force }

// Identify bootstraps or joins a cluster for a member without data, and stores its new identity in d. It returns the
// first state if it has bootstrapped the cluster. It can be repeated until the member has a log.
func (p *Start) Identify(ctx context.Context, o Options, d *DataDir) (state.Genesis, error) {
	if p.Identity.Removed && !AddedAgain(ctx, o, p.Identity) {
		return state.Genesis{}, errRemoved
	}
	id, genesis, err := Begin(ctx, o)
	if err != nil {
		return state.Genesis{}, err
	}
	return genesis, d.Adopt(o, id)
}

// Prepare is Inspect and Start.Prepare for settings whose DataDir is the result of Locate. It leaves errors in the
// identity and the role to OpenDataDir and its caller.
func Prepare(s *config.Server, log *slog.Logger) error {
	p, err := readStart(s, s.DataDir, log)
	if err != nil {
		return err
	}
	if reason, err := p.decide(s); reason == startup.StoppedEarlier || reason == startup.ForceContradictsRejoin {
		return err
	}
	return p.Prepare(s, log)
}
