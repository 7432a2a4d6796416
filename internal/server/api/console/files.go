package console

import (
	"embed"
	"io/fs"
)

// "make console" builds the files in dist from console/src.
//
// The names of all files but index.html and licences.txt contain a hash of
// their content, so they can be cached without limit.

//go:embed dist
var dist embed.FS

// Files returns the built files: index.html and what it refers to.
func Files() fs.FS {
	files, err := fs.Sub(dist, "dist")
	if err != nil {
		panic("console: the embedded folder exists: " + err.Error())
	}
	return files
}
