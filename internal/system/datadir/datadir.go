// Package datadir names the files of a data directory, and reads the marks that a server leaves there. It changes
// nothing; package bootstrap writes the directory.
package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// Names within a data directory.
const (
	Identity = "identity.json" // the file that says which member of which cluster this is
	Table    = "table"         // the directory of the storage engine
	Log      = "wal"           // the directory of the Raft log, unless --wal-dir names another
	Received = "received"      // the directory for snapshots from other members

	Certificates = "tls" // the directory of the certificates that the cluster issues

	InitialRootPassword = "initial-root-password" // the file with the password that a bootstrap has generated
	LocalLogin          = "local-login"           // the listen URLs for clients, one per line, if commands can log in with the CA
)

// IsNew reports whether a directory is missing or has no identity yet. A directory that cannot be read is not new.
func IsNew(dir string) bool {
	_, err := os.Stat(filepath.Join(Find(dir), Identity))
	return errors.Is(err, fs.ErrNotExist)
}

// HasLog reports whether a directory contains a segment of a Raft log. One that cannot be listed may.
func HasLog(dir string) bool {
	entries, err := os.ReadDir(dir)
	return os.IsPermission(err) || slices.ContainsFunc(entries, func(e os.DirEntry) bool { return filepath.Ext(e.Name()) == ".wal" })
}
