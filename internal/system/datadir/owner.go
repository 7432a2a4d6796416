package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// explained is a result of ExplainDenial.
type explained struct{ error }

func (e explained) Unwrap() error { return e.error }

// ExplainDenial adds the cause and the remedy to a permission error that names a path in one of a member's directories. Each start
// creates files, so a single start as root locks the usual user out. It returns other errors unchanged.
func ExplainDenial(err error, dirs ...string) error {
	if !errors.Is(err, fs.ErrPermission) || errors.As(err, new(explained)) {
		return err
	}
	var cause string
	var foreign []string
	isConcerned := false
	for _, dir := range dirs {
		if dir == "" {
			continue
		}
		isConcerned = isConcerned || strings.Contains(err.Error(), filepath.Clean(dir))
		if path, owner := findForeign(dir); path != "" {
			cause, foreign = path+" belongs to the user "+owner, append(foreign, shell.Quote(dir))
		}
	}
	switch {
	case !isConcerned:
		return err
	case cause == "":
		return explained{fmt.Errorf("%w: check the permissions of that path and of the directories above it", err)}
	}
	return explained{fmt.Errorf(`%w: %s: as root, run "chown -R %d %s"`, err, cause, os.Geteuid(), strings.Join(foreign, " "))}
}

// findForeign returns the first path in a directory that belongs to another user than this process, or "".
func findForeign(dir string) (found, owner string) {
	// The separator makes the walk follow a link to the directory. An unreadable part cannot hide its own owner.
	_ = filepath.Walk(dir+string(filepath.Separator), func(path string, info fs.FileInfo, _ error) error {
		if info == nil || info.Name() == "lost+found" || durable.OwnerOf(info) < 0 || durable.OwnerOf(info) == os.Geteuid() {
			return nil
		}
		found, owner = filepath.Clean(path), strconv.Itoa(durable.OwnerOf(info))
		if u, err := user.LookupId(owner); err == nil {
			owner = u.Username
		}
		return filepath.SkipAll
	})
	return found, owner
}
