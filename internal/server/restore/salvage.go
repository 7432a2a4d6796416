package restore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/consensus/member"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// salvage passes the newest state that can be read in the directory to use, and sets the fields
// that describe the directory and its damage.
func (r *Remains) salvage(use func(*member.Stopped) error) error {
	d, identityErr, err := bootstrap.ReadDamaged(r.Dir)
	if err != nil {
		return err
	}
	defer d.Close()
	r.Damage = nil
	switch {
	case identityErr != nil:
		r.Damage = append(r.Damage, identityErr)
	case d.Identity.Witness:
		return ErrWitness
	case !d.Identity.Started:
		return errors.New("no server has run with this data directory yet")
	}
	r.Cluster, r.ID = d.Identity.Cluster, d.Identity.Member
	logDir := logDirOf(r.Dir)
	if r.Written, err = lastWrite(logDir); err != nil {
		r.Damage = append(r.Damage, fmt.Errorf("%w: if the server had a --wal-dir, make %s a link to it", err, logDir))
		r.Written, _ = lastWrite(r.Dir) // if r.Dir is unreadable too, Salvage reports it
	}
	return member.Salvage(member.StoppedOptions{
		Cluster: r.Cluster, ID: r.ID, LogDir: logDir, FloorFile: bootstrap.FloorFile(r.Dir),
		TableDir: filepath.Join(r.Dir, datadir.Table), SnapshotsDir: filepath.Join(r.Dir, datadir.Received),
	}, func(s *member.Salvaged) error {
		r.Cluster, r.ID, r.Missing, r.Holes = s.Cluster, s.ID, s.Missing, s.Holes
		r.Damage = append(r.Damage, s.Damage...)
		return use(&s.Stopped)
	})
}

// logDirOf returns the log directory for the data in dir. If dir is data that was set aside and the log is on another
// disk, the log was set aside on that disk, in a subdirectory with the same name as dir.
func logDirOf(dir string) string {
	if name := filepath.Base(dir); datadir.IsEarlierContent(name) {
		for _, moved := range []string{filepath.Join(dir, datadir.Log, name), filepath.Join(dir, "..", datadir.Log, name)} {
			if _, err := os.Stat(moved); err == nil {
				return moved
			}
		}
	}
	return filepath.Join(dir, datadir.Log)
}
