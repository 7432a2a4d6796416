package restore

import (
	"os"

	"github.com/kvorum/kvorum/archive"
	"github.com/kvorum/kvorum/internal/format/etcdfile"
)

// AuthEnabled reports whether authentication is enabled in a snapshot file.
func AuthEnabled(snapshot string) (bool, error) {
	file, err := os.Open(snapshot)
	if err != nil {
		return false, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return false, err
	}
	f, err := etcdfile.Open(file, info.Size())
	if err != nil {
		return false, err
	}
	u, err := readUsers(archive.Backup{}, f)
	return u.enabled, err
}
