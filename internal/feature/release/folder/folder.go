// Package folder converts folders of keys to documents and files, and back.
//
// FD1: what ParseDirectory returns for the output of Write is equal to its input, for all keys and values.
// FD2: no key leads out of the directory that it is written to.
// FD3: an error names the place in the document, or the file.
package folder

import (
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
)

// A Folder contains keys, indexed by their names without the prefix.
type Folder struct {
	Revision int64  // the store revision at which the keys were read; 0 if unknown
	History  string // the history ID to which Revision belongs; "": not known
	Prefix   string // the keys' prefix in the store; only a directory's state file records it
	Keys     map[string]Entry

	// Dotfiles makes a name such as .env a file with that name. Otherwise its dot is escaped.
	Dotfiles bool
}

// Entry is the value of a key.
type Entry struct {
	Value []byte
	Lease int64 // lease ID, or 0
	TTL   int64 // the lease's granted TTL, in seconds
}

// Names returns the names of all keys in order.
func (f Folder) Names() []string {
	names := slices.AppendSeq(make([]string, 0, len(f.Keys)), maps.Keys(f.Keys))
	slices.Sort(names)
	return names
}

// Encode returns a folder as a document. title is a comment for its first line.
func Encode(f Folder, format fileformat.Format, title string) ([]byte, error) {
	return Form{Format: format, Title: title}.Encode(f)
}

// Of returns a folder with the given values, by name.
func Of(values map[string][]byte) Folder {
	f := Folder{Keys: make(map[string]Entry, len(values))}
	for name, value := range values {
		f.Keys[name] = Entry{Value: value}
	}
	return f
}
