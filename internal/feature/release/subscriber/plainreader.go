package subscriber

import (
	"context"

	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// A plainReader tells a target without a Participant whether its folder has a release, so that its copy is protected after the
// loss of the store too. It uses no watcher, which would count against the user's quota. Instead it reads the head after each
// change of the folder, until the copy is known to be a release.
type plainReader struct {
	folder  release.Folder
	head    release.Head
	changed int64 // Snapshot.changed at the last read
	denied  bool
}

// headFor returns the head for a snapshot. If that cannot be read, the folder counts as having no release.
func (p *plainReader) headFor(ctx context.Context, s *Snapshot, h held) release.Head {
	if s.Reset || s.replaced {
		*p = plainReader{folder: p.folder}
	}
	if p.needsRead(s, h) {
		var now release.State
		err := p.folder.CheckAccess(ctx)
		if err == nil {
			now, err = p.folder.ReadStateAt(failover.Background(ctx), max(s.changed, s.asOf))
		}
		p.head, p.changed, p.denied = now.Head, s.changed, release.IsDenial(err)
	}
	return p.head
}

func (p *plainReader) needsRead(s *Snapshot, h held) bool {
	switch {
	case len(s.Keys) == 0, p.head.HasRelease():
		return false
	case !h.outline.IsZero() && h.source != lineage.SameSource: // the copy may be waiting for a release that changes no key
		return true
	}
	return !p.denied && p.changed != s.changed
}
