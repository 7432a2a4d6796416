package syncdir

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"strconv"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// parseAccess parses an octal mode, and the names or numbers of a user and a group. Each may be empty.
func parseAccess(mode, owner, group string) (a durable.Replacer, err error) {
	if mode != "" {
		n, err := strconv.ParseUint(strings.TrimPrefix(mode, "0o"), 8, 32)
		if err != nil || n == 0 || n > uint64(fs.ModePerm) {
			return a, fmt.Errorf("%q is not a valid mode: expected an octal number such as 0640", mode)
		}
		a.Mode = fs.FileMode(n)
	}
	if a.UID, err = lookupID(owner, user.Lookup, func(u *user.User) string { return u.Uid }); err != nil {
		return a, err
	}
	a.GID, err = lookupID(group, user.LookupGroup, func(g *user.Group) string { return g.Gid })
	return a, err
}

// accessOfDirectory adds the mode of new files to the access that the flags give a directory. Values may be secrets, so new files are
// private, unless the directory's service may rely on readable ones.
func accessOfDirectory(flags durable.Replacer, dir string) durable.Replacer {
	if folder.IsReadableCopy(dir) {
		return flags
	}
	return flags.Private()
}

// accessOfFile is accessOfDirectory for a rendered file, which may lie within a directory of the job. A file that exists at
// startup gets its mode again if it is deleted later.
func accessOfFile(flags durable.Replacer, name string, within *directory) durable.Replacer {
	if info, err := os.Stat(name); err == nil && info.Mode().IsRegular() {
		flags.NewMode = info.Mode().Perm()
		return flags
	}
	if within != nil {
		return within.access
	}
	return flags.Private()
}

func lookupID[T any](name string, lookup func(string) (T, error), idOf func(T) string) (*int, error) {
	if name == "" {
		return nil, nil
	}
	if strings.Trim(name, "0123456789") != "" {
		found, err := lookup(name)
		if err != nil {
			return nil, err
		}
		name = idOf(found)
	}
	id, err := strconv.Atoi(name)
	if err != nil {
		return nil, fmt.Errorf("%q is not a valid user or group ID", name)
	}
	return &id, nil
}
