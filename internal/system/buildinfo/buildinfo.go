// Package buildinfo says which version of kvorum is running.
package buildinfo

import (
	"cmp"
	"runtime/debug"
)

// Release is the version of this source. Raise it with the first change after a release.
const Release = "v0.12.0"

// The versions that clients and other members see. Clients parse them as three numbers and choose
// features by them, so they are the versions of etcd whose API is served.
const (
	ServerVersion  = "3.7.3"
	ClusterVersion = "3.7.0"
)

// Packages set these with the linker.
var version, commit string

// Version returns Release, unless a package was built with another version. What the go command records is not used:
// it depends on tags, and in an embedded server it is the version of the host program.
func Version() string { return cmp.Or(version, Release) }

// Commit returns the first characters of the commit's hash.
func Commit() string {
	hash := commit
	if info, ok := debug.ReadBuildInfo(); ok && hash == "" {
		for _, setting := range info.Settings {
			if setting.Key == "vcs.revision" {
				hash = setting.Value
			}
		}
	}
	if hash == "" {
		return "unknown"
	}
	return hash[:min(9, len(hash))]
}
