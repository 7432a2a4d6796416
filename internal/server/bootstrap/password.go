package bootstrap

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// The owner of a data directory can read all keys in it, and so may also set the password of root. The hash waits
// in the directory until the server has committed it.
const (
	rootPasswordName = "root-password"
	rejectedSuffix   = ".rejected" // marks the file with the reason for a rejection
)

// RequestRootPassword asks the server of a data directory, which may be running, to set root's password to a bcrypt
// hash. own is called with the request file's name before the server can see the file, so that it can set the owner.
func RequestRootPassword(dataDir string, hash []byte, own func(file string) error) error {
	dataDir = datadir.Find(dataDir)
	name := filepath.Join(dataDir, rootPasswordName)
	if err := removeIfExists(name + rejectedSuffix); err != nil {
		return err
	}
	return durable.WriteFile(name, newSuffix, func(f *os.File) error {
		_, err := f.Write(hash)
		return errors.Join(err, own(f.Name()))
	})
}

// RequestedRootPassword returns the hash that RequestRootPassword has left, or "".
func RequestedRootPassword(dataDir string) string {
	hash, _ := os.ReadFile(filepath.Join(datadir.Find(dataDir), rootPasswordName))
	return strings.TrimSpace(string(hash))
}

// FinishRootPassword deletes the request, so that it does not undo a later change of the password. rejected is why
// it has no effect, or nil.
func FinishRootPassword(dataDir string, rejected error) error {
	dataDir = datadir.Find(dataDir)
	name := filepath.Join(dataDir, rootPasswordName)
	if rejected != nil {
		if err := writeDurably(name+rejectedSuffix, []byte(rejected.Error())); err != nil {
			return err
		}
	}
	return errors.Join(removeIfExists(name), durable.SyncDir(dataDir))
}

// RootPasswordResult reports whether the request is still pending, and otherwise why it was rejected, or nil.
func RootPasswordResult(dataDir string) (pending bool, rejected error) {
	if RequestedRootPassword(dataDir) != "" {
		return true, nil
	}
	name := filepath.Join(datadir.Find(dataDir), rootPasswordName+rejectedSuffix)
	text, err := os.ReadFile(name)
	if err != nil {
		return false, nil
	}
	return false, errors.Join(fmt.Errorf("the password was not reset: %s", text), os.Remove(name))
}

func removeIfExists(name string) error {
	if err := os.Remove(name); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
