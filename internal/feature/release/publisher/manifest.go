package publisher

import (
	"context"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
)

// differing returns the sorted names whose values differ between two manifests.
func differing(a, b release.Manifest) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	names = slices.DeleteFunc(names, func(name string) bool { return a[name] == b[name] })
	slices.Sort(names)
	return slices.Compact(names)
}

// loadContent returns the manifest of a release without the subfolders that it has left out, and without some more.
func (f Folder) loadContent(ctx context.Context, all release.Blobs, r release.Record, without release.Subfolders) (release.Manifest, error) {
	m, err := f.LoadManifest(ctx, all, r.Pages)
	without = r.LeftOut(without)
	maps.DeleteFunc(m, func(name string, _ release.Blob) bool { return without.Contain(name) })
	return m, err
}
