package folder

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// StateFile is the file in a directory that says which folder the other files are a copy of. It contains a document
// with the revision and the leases, but without values, and the fields of copyState.
const StateFile = ".kvorum.yaml"

// privateComment ends the StateFile of a directory whose new files are private. It is a comment, because readers reject unknown fields.
const privateComment = "# new files: private\n"

// state is the content of StateFile.
type state struct {
	Folder
	copyState
	private bool
}

// IsReadableCopy reports whether a directory is a copy in which new files were not made private, as by versions before 0.12.0. A
// service of another user may rely on that.
func IsReadableCopy(dir string) bool {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return false
	}
	defer root.Close()
	s, err := readState(root)
	return err == nil && !s.isLost() && !s.private
}

// isLost reports whether the file has lost its content.
func (s state) isLost() bool { return s.Incomplete && s.Of == nil }

// copyState is what Write records for its next call. Earlier versions of the file have none of these fields.
type copyState struct {
	Of         *string `yaml:"folder"`               // the folder's prefix, encoded by writtenName
	Incomplete bool    `yaml:"incomplete,omitempty"` // Write has begun, and has not ended
	Files      *string `yaml:"files"`                // the files that Write has created, one per line
}

func readState(root *os.Root) (s state, err error) {
	text, err := root.ReadFile(StateFile)
	if err != nil {
		return s, err
	}
	if len(bytes.Trim(text, "\x00")) == 0 { // after a power loss: which files are ours is not known
		s.Incomplete, s.Files = true, new(string)
		return s, nil
	}
	s.Keys, s.private = map[string]Entry{}, bytes.HasSuffix(text, []byte("\n"+privateComment))
	n, err := parseYAML(text, 0)
	if err == nil {
		err = yaml.Unmarshal(text, &s.copyState)
	}
	if err == nil {
		n.fields = slices.DeleteFunc(n.fields, func(f field) bool { return f.name == "folder" || f.name == "incomplete" || f.name == "files" })
		err = s.readExport(n, new(ambiguities))
		s.History = historyOf(text)
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", StateFile, err)
	}
	if s.Of != nil {
		s.Prefix, err = readName(*s.Of)
	}
	return s, err
}

// writeState replaces StateFile. It records only the keys that have a lease.
func writeState(r durable.Replacer, root *os.Root, f Folder, files []string, incomplete bool) error {
	leased := Folder{Keys: map[string]Entry{}}
	if !incomplete {
		leased.Revision, leased.History = f.Revision, f.History
		for key, e := range f.Keys {
			if e.Lease != 0 {
				leased.Keys[key] = Entry{Lease: e.Lease, TTL: e.TTL}
			}
		}
	}
	text, err := Encode(leased, fileformat.YAML, "The other files in this directory are a copy of a folder of keys.")
	if err != nil {
		return err
	}
	prefix, lines := writtenName(f.Prefix), strings.Join(files, "\n")
	more, err := yaml.Marshal(copyState{&prefix, incomplete, &lines})
	if err != nil {
		return err
	}
	if r.NewMode != 0 {
		more = append(more, privateComment...)
	}
	return replaceDurably(r.ForNotes(), root, StateFile, append(text, more...))
}

// errIncomplete is the error for a directory in which files are missing or old.
var errIncomplete = errors.New("the last export into this directory did not finish: run it again")
