package syncdir

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// originAttribute is the extended attribute that records the origin of a rendered file. A separate file would not do,
// because programs such as nginx read all files of a directory.
const originAttribute = "user.kvorum.origin"

// An origin identifies the store and the folder from which a file was rendered: "HISTORY-ID HASH-OF-PREFIXES". It lets
// a later process distinguish an emptied folder from a mistyped one and from a replaced store.
type origin string

const (
	unknownOrigin origin = ""     // an earlier version wrote the file, or the store has no history ID
	withoutKeys   origin = "none" // the folder was empty, so the file has nothing to lose
)

func originOf(history lineage.ID, prefixes []string) origin {
	if history.IsZero() {
		return unknownOrigin
	}
	return origin(fmt.Sprint(history, " ", folderHash(prefixes)))
}

// folderHash identifies the prefixes of a job in stored records.
func folderHash(prefixes []string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q", prefixes)))
}

// folder returns the folderHash, or "".
func (o origin) folder() string {
	_, hash, _ := strings.Cut(string(o), " ")
	return hash
}

// recordOrigin marks a file as rendered from the keys of the update.
func (u update) recordOrigin(r durable.Replacer, path string) {
	o := u.origin
	if len(u.keys.Keys) == 0 {
		o = withoutKeys
	}
	r.SetAttribute(path, originAttribute, string(o))
}

// keepsFile reports whether a file keeps its content, for a template that has found no keys.
func (u update) keepsFile(path string, usesServices bool) (bool, error) {
	switch recorded := origin(durable.Attribute(path, originAttribute)); {
	case u.allowEmpty, recorded == withoutKeys:
		return false, nil
	case recorded == unknownOrigin && !usesServices:
		return u.snapshotKeeps(lineage.UnknownSource)
	case recorded == unknownOrigin, recorded == u.origin: // the keys of a template with services are often optional
		return u.snapshotKeeps(lineage.SameSource)
	}
	return u.snapshotKeeps(lineage.OtherSource)
}

// sourceOfDirectory returns the source of a directory's files. They have no record, so once the keys were read again, only a
// history ID shows that the store is still the same.
func (u update) sourceOfDirectory() lineage.Source {
	if u.reset && u.origin == unknownOrigin {
		return lineage.UnknownSource
	}
	return u.source
}
