package server

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/server/bootstrap"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

// Defragment returns the space of deleted data in the data directory of a stopped server to the
// file system.
func Defragment(ctx context.Context, dataDir string) (err error) {
	id, err := bootstrap.ReadIdentity(dataDir)
	if err != nil {
		return err
	}
	if id == (bootstrap.Identity{}) {
		return fmt.Errorf("%s contains no kvorum data", dataDir)
	}
	dir, err := bootstrap.OpenDataDir(dataDir)
	if err != nil {
		return err
	}
	defer dir.Close()
	machine, err := state.Open(state.Options{Dir: filepath.Join(dir.Path, datadir.Table)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, machine.Close()) }()
	return machine.Defragment(ctx)
}
