package bootstrap

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// A member that bootstraps a cluster may generate the first password of root. The file has the suffix pendingSuffix from
// before the member has a log until authentication is enabled. So a start after a crash in between still enables
// authentication, whatever its flags, and no later start undoes "auth disable".
const pendingSuffix = ".pending"

// InitialPasswordFile returns the name of the file with the generated password of root.
func (d *DataDir) InitialPasswordFile() string {
	return filepath.Join(d.Path, datadir.InitialRootPassword)
}

// GeneratePassword durably stores a random password as the pending one.
func (d *DataDir) GeneratePassword() error {
	return writeDurably(d.InitialPasswordFile()+pendingSuffix, []byte(rand.Text()+"\n"))
}

// DiscardPassword deletes the pending password of a bootstrap that was abandoned, if there is one.
func (d *DataDir) DiscardPassword() error {
	return removeIfExists(d.InitialPasswordFile() + pendingSuffix)
}

// PendingPasswordFile returns the name of the file with the pending password, or "" if there is none.
func (d *DataDir) PendingPasswordFile() string {
	name := d.InitialPasswordFile() + pendingSuffix
	if _, err := os.Stat(name); errors.Is(err, fs.ErrNotExist) {
		return ""
	}
	return name
}

// ConfirmPassword records that authentication was enabled with the pending password.
func (d *DataDir) ConfirmPassword() error {
	name := d.InitialPasswordFile()
	if err := os.Rename(name+pendingSuffix, name); err != nil {
		return err
	}
	return durable.SyncDir(d.Path)
}
