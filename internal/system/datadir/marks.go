package datadir

import (
	"os"
	"path/filepath"
	"strings"
)

// Marks that a server leaves in a data directory whose data it must no longer use.
const (
	Stopped   = "STOPPED"     // a file that says why no server may start on the directory
	Rejoin    = "rejoin.json" // a request to replace the member
	Replacing = "replacing-"  // prefix of a directory to which the content is being moved
	Replaced  = "replaced-"   // prefix of a directory with earlier content
)

// WhyIncomplete returns why the data in a directory may lack changes that its member has acknowledged, or "" if nothing
// indicates that. Such data may still be the best that is left, but it proves nothing about what a quorum stored.
// The result is a clause, such as "its data was set aside".
func WhyIncomplete(dir string) string {
	dir = Find(dir)
	if real, err := filepath.EvalSymlinks(dir); err == nil {
		dir = real
	}
	dir, _ = filepath.Abs(dir)
	exists := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	switch {
	case exists(Stopped):
		return "its server has stopped because the data is out of date or does not match the cluster's"
	case IsEarlierContent(filepath.Base(dir)):
		return "its data was set aside"
	case exists(Rejoin):
		return "its member is being replaced by 'kvorum rejoin'"
	}
	return ""
}

// IsEarlierContent reports whether a name within a data directory is that of data that was set aside.
func IsEarlierContent(name string) bool {
	return strings.HasPrefix(name, Replacing) || strings.HasPrefix(name, Replaced)
}

// SetAside returns the directories with the data that was set aside within a data directory, oldest first.
func SetAside(dir string) (paths []string) {
	dir = Find(dir)
	entries, _ := os.ReadDir(dir) // an unreadable directory is reported when it is opened
	for _, e := range entries {
		if e.IsDir() && strings.HasPrefix(e.Name(), Replaced) {
			paths = append(paths, filepath.Join(dir, e.Name()))
		}
	}
	return paths
}
