package tree

import (
	"strings"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// ListingSize returns an upper bound of the nodes that Get lists for a directory, and of the size of
// their paths and values. It reads no values.
func ListingSize(keys mvcc.View, path string, recursive bool) (nodes int, bytes int64) {
	from, to := keysBelow(path)
	prefix := len(child(path, ""))
	for more := true; more; {
		more = false
		for key, p := range keys.Ascend(from, to) {
			nodes, bytes = nodes+1, bytes+int64(len(key))
			if name := strings.IndexByte(key[prefix:], '/'); name >= 0 && !recursive {
				from, more = key[:prefix+name]+"0", true // after the subdirectory
				break
			}
			bytes += int64(p.Size())
		}
	}
	return nodes, bytes
}
