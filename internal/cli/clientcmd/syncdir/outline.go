package syncdir

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// An output that is the copy of a release stores its release.Outline, so that a later process protects it too. A rendered
// file has an attribute, for the reason given at originAttribute.
const outlineFile, outlineAttribute = ".kvorum-release", "user.kvorum.release"

// A storedOutline is the format of both, which later versions must keep reading.
type storedOutline struct {
	release.Outline
	Folder string `json:"folder,omitempty"` // see folderHash; version 0.9.0 has not stored it
}

// loadOutline returns the first outline that an output has stored. One that is damaged or of another folder counts as none.
func (j *job) loadOutline(logf logFunc) release.Outline {
	for _, o := range j.outputs {
		var stored storedOutline
		text := o.outline()
		err := json.Unmarshal(text, &stored)
		if f, ok := o.(*file); ok && stored.Folder == "" {
			stored.Folder = origin(durable.Attribute(f.name, originAttribute)).folder()
		}
		if err == nil && (stored.Folder == "" || stored.Folder == folderHash(j.prefixes)) {
			return stored.Outline
		}
		if err != nil && len(text) > 0 {
			logf("Warning: the record of the release in %s is damaged, and is ignored: %v.", o.path(), err)
		}
		if _, ok := o.(*directory); ok { // deleting its file must give up the copy, also for the templates
			break
		}
	}
	return release.Outline{}
}

func (j *job) storeOutline(outline release.Outline) (err error) {
	var text []byte
	if !outline.IsZero() {
		text, _ = json.Marshal(storedOutline{outline, folderHash(j.prefixes)}) // numbers and hashes always encode
	}
	for _, o := range j.outputs {
		err = errors.Join(err, o.setOutline(text))
	}
	return err
}

func (d *directory) outlinePath() string { return filepath.Join(d.name, outlineFile) }

func (d *directory) outline() []byte {
	text, _ := os.ReadFile(d.outlinePath())
	return text
}

func (d *directory) setOutline(text []byte) error {
	if text != nil {
		return folder.WriteNote(d.access, d.name, outlineFile, text)
	}
	return d.access.Remove(d.outlinePath())
}

func (f *file) outline() []byte { return []byte(durable.Attribute(f.name, outlineAttribute)) }

func (f *file) setOutline(text []byte) error {
	if !f.noop {
		f.access.SetAttribute(f.name, outlineAttribute, string(text))
	}
	return nil
}

// overrideHint says how to give up the copy of a release that the store has lost.
func (j *job) overrideHint() string {
	local := "run this sync once with --allow-empty"
	if d, ok := j.outputs[0].(*directory); ok {
		local = "delete " + d.outlinePath() + " and start sync again"
	}
	return fmt.Sprintf(`To use the keys below %s as they are, release them with "apply --message", or %s.`, j.from(), local)
}
