// Package publisher records the releases of a folder, rolls them out in stages, and lists and compares them. Package release
// describes the protocol, and states its rules.
package publisher

import "github.com/kvorum/kvorum/internal/feature/release"

// Folder is a folder as its publishers and operators see it.
type Folder struct{ release.Folder }
