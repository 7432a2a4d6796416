package release

import (
	"cmp"
	"errors"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// Machine identifies a program that follows a folder.
type Machine struct {
	Name   string
	Target string // distinguishes the programs of one machine; default: the folder
	Tags   []string
}

// NewReport returns a machine's first report, and an error if the machine or the folder is not valid.
func (f Folder) NewReport(m Machine) (machines.Report, error) {
	r := machines.Report{Machine: m.Name, Target: cmp.Or(m.Target, f.Prefix), Tags: m.Tags, Prefixes: []string{f.Prefix}}
	return r, cmp.Or(CheckFolder(f.Prefix), r.Check())
}

// Content is the configuration of a machine.
type Content struct {
	Keys      map[string][]byte // by name; the values are shared, and must not be modified
	Revision  int64
	Release   int64 // 0 if the folder has none
	Candidate bool
	Lineage   lineage.ID // of the store; zero if it is unknown
	Outline   Outline
}

// ErrEmptyStore means that a folder has no keys, although the store has not deleted those that a machine has.
var ErrEmptyStore = errors.New("the folder has no keys, and the store was replaced or has never had any")

// LostError returns the reason for withholding a folder with some number of keys.
func LostError(keys int) error {
	if keys == 0 {
		return ErrEmptyStore
	}
	return ErrLostRelease
}

// ForRollouts turns the result of sending a report into a denial if a rollout would not read that report.
func ForRollouts(err error, onlyShared bool) error {
	if err == nil && onlyShared {
		return rpctypes.ErrGRPCPermissionDenied
	}
	return err
}

// TryingDelay is how long a candidate may be applied before the report says so. Most are faster, and save that write.
const TryingDelay = 250 * time.Millisecond
