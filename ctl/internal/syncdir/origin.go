package syncdir

import (
	"context"
	"crypto/sha256"
	"fmt"

	"github.com/kvorum/kvorum/internal/base/durable"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/format/folder"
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

func originOf(keys *snapshot, prefixes []string) origin {
	if keys.history.IsZero() {
		return unknownOrigin
	}
	return origin(fmt.Sprintf("%s %.8x", keys.history, sha256.Sum256(fmt.Appendf(nil, "%q", prefixes))))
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
func (u update) checkEmptied(path string, usesServices bool) (err error) {
	var allowed bool
	switch recorded := origin(durable.Attribute(path, originAttribute)); {
	case u.allowEmpty, u.presence == seen, recorded == withoutKeys:
		allowed = true
	case u.presence == orphaned:
	case recorded != unknownOrigin:
		allowed = recorded == u.origin
	case usesServices: // the keys of such a template are often optional
		allowed = true
	default:
		allowed, err = u.hadKeys()
	}
	if err == nil && !allowed {
		return folder.ErrNoKeys
	}
	return err
}

// hadKeys reports whether the store's history shows that the job's folder has had keys.
func (s *syncer) hadKeys(ctx context.Context, j *job) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, s.session.Timeout)
	defer cancel()
	for _, prefix := range j.prefixes {
		found, err := view.HasHistory(ctx, s.session.Store, prefix, j.selects)
		if err != nil {
			return false, fmt.Errorf("checking whether %q has had keys: %w", prefix, err)
		}
		if found {
			return true, nil
		}
	}
	return false, nil
}
