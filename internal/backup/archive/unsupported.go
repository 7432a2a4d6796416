package archive

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
)

// unsupported is the store of a URL with an unknown scheme. Every operation fails, so a running cluster with such a
// destination keeps serving and reports that it has no backups.
type unsupported struct{ err error }

// newUnsupported returns a store that fails with err. Versions up to 0.4.0 treated an unknown URL as a local path, so
// the error also names that directory if it exists.
func newUnsupported(location string, err error) unsupported {
	dir, _ := filepath.Abs(location)
	if _, missing := os.Stat(dir); missing == nil {
		err = fmt.Errorf("%w. Earlier backups are in the local directory %s", err, dir)
	}
	return unsupported{err}
}

func (u unsupported) list(context.Context, string) (map[string]int64, error) { return nil, u.err }
func (u unsupported) put(context.Context, string, io.Reader) error           { return u.err }
func (u unsupported) get(context.Context, string) (io.ReadCloser, error)     { return nil, u.err }
func (u unsupported) remove(context.Context, string) error                   { return u.err }
func (u unsupported) removeUnfinished(context.Context, time.Time)            {}
