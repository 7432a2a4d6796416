package publisher

import (
	"context"
	"maps"
	"slices"

	"github.com/kvorum/kvorum/internal/feature/release"
)

// differing returns the sorted names whose values differ between two manifests.
func differing(a, b release.Manifest) (names []string) {
	for _, m := range [][2]release.Manifest{{a, b}, {b, a}} {
		for name, value := range m[0] {
			if m[1][name] != value {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// listed returns what the pages of a release list: the folder's own keys, and those of its subfolders with releases.
func listed(own, foreign release.Manifest) release.Manifest {
	m := maps.Clone(own)
	maps.Copy(m, foreign)
	return m
}

// loadContent returns the manifest of a release without the subfolders that it has left out, and without some more.
func (f Folder) loadContent(ctx context.Context, all release.Blobs, r release.Record, without release.Subfolders) (release.Manifest, error) {
	m, err := f.LoadManifest(ctx, all, r.Pages)
	without = r.LeftOut(without)
	maps.DeleteFunc(m, func(name string, _ release.Blob) bool { return without.Contain(name) })
	return m, err
}

// loadUnshared is loadContent for a comparison with another release. It omits the pages that both have.
func (f Folder) loadUnshared(ctx context.Context, all release.Blobs, r, other release.Record, without release.Subfolders) (release.Manifest, error) {
	r.Pages = release.PagesWithout(r.Pages, other.Pages)
	return f.loadContent(ctx, all, r, other.LeftOut(without))
}
