// Package releasekey has the names of the keys of releases that servers need to know. Package release defines the others.
package releasekey

import "strings"

const (
	Root   = "/kvorum/releases/" // precedes the name of the folder
	Marker = ".release/"         // follows the name of the folder
	State  = "state/"            // follows Marker in the keys that each participating machine watches
	Lock   = "lock"              // follows Marker in the lock of a publisher
)

// IsLock reports whether a key is the lock of a publisher, whose lease also holds its candidate. The key may begin with the
// namespace of a proxy.
func IsLock(key string) bool {
	return strings.HasSuffix(key, "/"+Marker+Lock) && strings.Contains(key, Root)
}
