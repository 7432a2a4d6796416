package keyspace

import "strings"

// This file has the names of the keys of releases that servers need to know. Package release defines the others.

const (
	Releases      = "/kvorum/releases/" // precedes the name of the folder
	ReleaseMarker = ".release/"         // follows the name of the folder
	ReleaseState  = "state/"            // follows ReleaseMarker in the keys that each participating machine watches
	ReleaseLock   = "lock"              // follows ReleaseMarker in the lock of a publisher
)

// IsReleaseLock reports whether a key is the lock of a publisher, whose lease also holds its candidate. The key may begin with the
// namespace of a proxy.
func IsReleaseLock(key string) bool {
	return strings.HasSuffix(key, "/"+ReleaseMarker+ReleaseLock) && strings.Contains(key, Releases)
}
