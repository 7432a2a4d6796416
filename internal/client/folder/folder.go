// Package folder converts folders of keys to documents and files, and back.
//
// F1: what Read returns for the output of Write is equal to its input, for all keys and values.
// F2: no key leads out of the directory that it is written to.
// F3: an error names the place in the document, or the file.
package folder

import (
	"maps"
	"slices"
)

// A Folder contains keys, by the part of their name behind the prefix.
type Folder struct {
	Revision int64  // of the store, of which this is a copy; 0: not known
	History  string // the history ID to which Revision belongs; "": not known
	Prefix   string // of the keys in the store, which only the state of a directory notes
	Keys     map[string]Entry
}

// Entry is the value of a key.
type Entry struct {
	Value []byte
	Lease int64 // id of its lease; 0: none
	TTL   int64 // for which the lease was granted, in seconds
}

// Names returns the names of all keys in order.
func (f Folder) Names() []string {
	names := slices.AppendSeq(make([]string, 0, len(f.Keys)), maps.Keys(f.Keys))
	slices.Sort(names)
	return names
}

// Encode returns a folder as a document. title is a comment for its first line.
func Encode(f Folder, format Format, title string) ([]byte, error) {
	return Form{Format: format, Title: title}.Encode(f)
}

// Decode is Parse with the default options, and returns only the keys.
func Decode(text []byte, format Format) (Folder, error) {
	d, err := Parse(text, format, Options{})
	return d.Folder, err
}
