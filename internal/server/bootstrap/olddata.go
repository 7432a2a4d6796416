package bootstrap

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

// OldData returns the absolute paths of the data that a rejoin, restore, repair or import has left in the data
// directory or in the directory of the log. The member does not use them.
func (d *DataDir) OldData(logDir string) (paths []string, err error) {
	dirs := []string{d.Path, logDir, filepath.Join(d.Path, datadir.Table)} // each may be a separate volume with its own old data
	for _, dir := range slices.Compact(dirs) {
		if dir, err = filepath.Abs(dir); err != nil {
			return nil, err
		}
		entries, err := os.ReadDir(dir)
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			name, path := e.Name(), filepath.Join(dir, e.Name())
			ofEtcd := name == datadir.Member && isDir(filepath.Join(path, datadir.Snap))
			if ofEtcd || datadir.IsEarlierContent(name) || strings.HasPrefix(name, "table.") {
				paths = append(paths, path)
			}
		}
	}
	return paths, nil
}
