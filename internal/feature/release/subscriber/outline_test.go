package subscriber

import (
	"fmt"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

func TestOutline_SamplesALargeFolder(t *testing.T) {
	folder := func(size int) map[string][]byte {
		keys := map[string][]byte{}
		for i := range size {
			keys[fmt.Sprint("/c/", i)] = nil
		}
		return keys
	}
	h := held{outline: release.OutlineOf(lineage.ID{1}, folder(5000))}
	equal(t, len(release.Encode(h.outline)) < 2000, true)
	for size, isMissing := range map[int]bool{1750: true, 3250: false} {
		s := Snapshot{Keys: folder(size)}
		h.compare(&s)
		equal(t, s.isMissing, isMissing)
	}
}
