package member

import (
	"fmt"
	"slices"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// ExpectedIdentity is the name and the peer URLs with which a member was started.
type ExpectedIdentity struct {
	Dir      string // data directory, for error messages
	Name     string
	PeerURLs []string
}

// check returns an error if the data belong to another member, for example
// because the data directory was copied. Two members with one identity could vote
// twice in one term. A member may change its name or its URLs, so the data are
// refused only if another member has both.
func (i ExpectedIdentity) check(id uint64, view *state.View) error {
	own := slices.Sorted(slices.Values(i.PeerURLs))
	for _, m := range view.Members() {
		if uint64(m.ID) != id && m.Name != "" && m.Name == i.Name && slices.Equal(slices.Sorted(slices.Values(m.PeerURLs)), own) {
			return fmt.Errorf("%s holds the data of member %x, but %s at %v is member %x: give this one its own --data-dir", i.Dir, id, i.Name, own, uint64(m.ID))
		}
	}
	return nil
}
