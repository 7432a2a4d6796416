package syncdir

import (
	"crypto/sha256"
	"fmt"

	"github.com/kvorum/kvorum/internal/base/durable"
	"github.com/kvorum/kvorum/internal/format/folder"
	"github.com/kvorum/kvorum/internal/recipe/release"
	"github.com/kvorum/kvorum/internal/rules/lineage"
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
	return origin(fmt.Sprintf("%s %.8x", history, sha256.Sum256(fmt.Appendf(nil, "%q", prefixes))))
}

// recordOrigin marks a file as rendered from the keys of the update.
func (u update) recordOrigin(path string) {
	o := u.origin
	if len(u.keys.Keys) == 0 {
		o = withoutKeys
	}
	durable.SetAttribute(path, originAttribute, string(o))
}

// checkEmptied returns folder.ErrNoKeys unless a template that has found no keys may replace the content of a file.
func (u update) checkEmptied(path string, usesServices bool) error {
	kept := release.OtherOrigin
	switch recorded := origin(durable.Attribute(path, originAttribute)); {
	case u.allowEmpty, recorded == withoutKeys:
		return nil
	case recorded == unknownOrigin && !usesServices:
		kept = release.UnknownOrigin
	case recorded == unknownOrigin, recorded == u.origin: // the keys of a template with services are often optional
		kept = release.SameOrigin
	}
	allowed, err := u.isDeletion(kept)
	if err == nil && !allowed {
		return folder.ErrNoKeys
	}
	return err
}
