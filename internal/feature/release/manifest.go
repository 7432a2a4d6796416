package release

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// A blob refers to the value of a data key. The zero value stands for a key that does not exist.
type blob struct {
	Hash string `json:"hash,omitempty"`
	Size int    `json:"size,omitempty"`
}

func (b blob) exists() bool { return b.Hash != "" }

func blobOf(value []byte) blob {
	sum := sha256.Sum256(value)
	return blob{base64.RawURLEncoding.EncodeToString(sum[:]), len(value)}
}

// hashOf identifies the manifest that some pages contain.
func hashOf(pages []blob) string { return blobOf(encode(pages)).Hash }

// blobs holds values in memory. None is nil, so that nil can stand for a key that does not exist.
type blobs map[blob][]byte

func (all blobs) add(value []byte) blob {
	if value == nil {
		value = []byte{}
	}
	b := blobOf(value)
	all[b] = value
	return b
}

// A manifest maps the names of keys to their values. In a manifest of changes, a zero blob is a deletion.
type manifest map[string]blob

// An entry is an element of a page, which is a JSON array. Names need not be text.
type entry struct {
	Name []byte `json:"name"`
	blob
}

// A page ends after one in pageNames names, chosen by their hashes, or when it has about pageBytes. The boundaries
// thus stay in place when a key is added, and releases share their unchanged pages.
const pageNames, pageBytes = 128, 64 << 10

// addPages splits a manifest into pages, and adds them.
func (all blobs) addPages(m manifest) (pages []blob) {
	const entryOverhead = 80
	var page []entry
	size := 0
	for i, name := range slices.Sorted(maps.Keys(m)) {
		page, size = append(page, entry{[]byte(name), m[name]}), size+len(name)+entryOverhead
		isFull := size >= simhook.Apply(simhook.ReleasePage, pageBytes)
		if isFull {
			simhook.ReleasePage.Reach()
		}
		if sha256.Sum256([]byte(name))[0]%pageNames == 0 || isFull || i == len(m)-1 {
			pages, page, size = append(pages, all.add(encode(page))), nil, 0
		}
	}
	return pages
}

// addFolder adds the values of a folder, and returns its manifest. Keys with a lease belong to running programs, and
// are not part of a release. The keys of the subfolders are returned separately, and their values are not added.
func (all blobs) addFolder(prefix string, kvs []*mvccpb.KeyValue, without plan.Subfolders) (own, foreign manifest) {
	own, foreign = manifest{}, manifest{}
	for _, pair := range kvs {
		switch name := string(pair.Key[len(prefix):]); {
		case pair.Lease != 0:
		case without.Contain(name):
			foreign[name] = blobOf(pair.Value)
		default:
			own[name] = all.add(pair.Value)
		}
	}
	return own, foreign
}

func (m manifest) set(name string, b blob) {
	if b.exists() {
		m[name] = b
	} else {
		delete(m, name)
	}
}

// differing returns the sorted names whose values differ between two manifests.
func differing(a, b manifest) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	names = slices.DeleteFunc(names, func(name string) bool { return a[name] == b[name] })
	slices.Sort(names)
	return slices.Compact(names)
}

var errMissing = kvstore.Errorf(http.StatusGone, "a part of the release was deleted or changed below %s", Root)

// The limits of one read of blobs. etcd accepts 128 operations.
const readKeys, readBytes = 128, 4 << 20

// load adds the wanted blobs to those in memory, and verifies them.
func (f Folder) load(ctx context.Context, all blobs, wanted []blob) error {
	for len(wanted) > 0 {
		var batch []blob
		var gets []txn.Op
		for size := 0; len(wanted) > 0 && len(batch) < readKeys && size < readBytes; wanted = wanted[1:] {
			if b := wanted[0]; b.exists() && all[b] == nil && !slices.Contains(batch, b) {
				batch, gets, size = append(batch, b), append(gets, txn.Get(f.key(dataKeys+b.Hash))), size+b.Size
			}
		}
		if len(batch) == 0 {
			break
		}
		limited, cancel := context.WithTimeout(ctx, f.Timeout)
		results, _, err := txn.Read(limited, f.Store, gets...)
		cancel()
		if err != nil {
			return err
		}
		for i, b := range batch {
			if all.add(txn.First(results[i]).GetValue()) != b {
				return errMissing
			}
		}
	}
	return nil
}

// loadEntries returns the entries of some pages.
func (f Folder) loadEntries(ctx context.Context, all blobs, pages []blob) (entries []entry, err error) {
	if err := f.load(ctx, all, pages); err != nil {
		return nil, err
	}
	listed := map[blob]bool{}
	for _, b := range pages {
		if listed[b] { // a forged record could otherwise multiply the memory
			return nil, errMissing
		}
		listed[b] = true
		var page []entry
		if err := json.Unmarshal(all[b], &page); err != nil {
			return nil, fmt.Errorf("%w: %w", errMissing, err)
		}
		entries = append(entries, page...)
	}
	return entries, nil
}

func (f Folder) loadManifest(ctx context.Context, all blobs, pages []blob) (manifest, error) {
	entries, err := f.loadEntries(ctx, all, pages)
	m := make(manifest, len(entries))
	for _, e := range entries {
		m[string(e.Name)] = e.blob
	}
	return m, err
}

// loadContent returns the manifest of a release without the subfolders that it has left out, and without some more.
func (f Folder) loadContent(ctx context.Context, all blobs, r record, without plan.Subfolders) (manifest, error) {
	m, err := f.loadManifest(ctx, all, r.Pages)
	without = r.leftOut(without)
	maps.DeleteFunc(m, func(name string, _ blob) bool { return without.Contain(name) })
	return m, err
}

// loadValues returns the values that some pages name. That of a deletion is nil.
func (f Folder) loadValues(ctx context.Context, all blobs, pages []blob) (map[string][]byte, error) {
	m, err := f.loadManifest(ctx, all, pages)
	if err != nil {
		return nil, err
	}
	return f.valuesOf(ctx, all, m)
}

func (f Folder) valuesOf(ctx context.Context, all blobs, m manifest) (map[string][]byte, error) {
	if err := f.load(ctx, all, slices.Collect(maps.Values(m))); err != nil {
		return nil, err
	}
	values := make(map[string][]byte, len(m))
	for name, b := range m {
		values[name] = all[b]
	}
	return values, nil
}
