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
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// A Blob refers to the value of a data key. The zero value stands for a key that does not exist.
type Blob struct {
	Hash string `json:"hash,omitempty"`
	Size int    `json:"size,omitempty"`
}

// Exists reports whether the blob refers to a value.
func (b Blob) Exists() bool { return b.Hash != "" }

// BlobOf returns the blob that refers to a value.
func BlobOf(value []byte) Blob {
	sum := sha256.Sum256(value)
	return Blob{base64.RawURLEncoding.EncodeToString(sum[:]), len(value)}
}

// HashOf identifies the manifest that some pages contain.
func HashOf(pages []Blob) string { return BlobOf(Encode(pages)).Hash }

// Blobs holds values in memory.
type Blobs map[Blob]held

type held struct {
	value   []byte  // never nil
	entries []entry // of a page that has been encoded or decoded; decoding it again would be slow
}

// Value returns a value that is in memory. It is nil for any other blob, so that nil can stand for a key that does not exist.
func (all Blobs) Value(b Blob) []byte { return all[b].value }

// Add holds a value, and returns its blob.
func (all Blobs) Add(value []byte) Blob {
	if value == nil {
		value = []byte{}
	}
	b := BlobOf(value)
	all[b] = held{value, all[b].entries}
	return b
}

// A Manifest maps the names of keys to their values. In a manifest of changes, a zero blob is a deletion.
type Manifest map[string]Blob

// An entry is an element of a page, which is a JSON array. Names need not be text.
type entry struct {
	Name []byte `json:"name"`
	Blob
}

// A page ends after one in pageNames names, chosen by their hashes, or when it has about pageBytes. The boundaries
// thus stay in place when a key is added, and releases share their unchanged pages.
const pageNames, pageBytes = 128, 64 << 10

// pages splits a manifest into pages.
func (m Manifest) pages(yield func(Blob, held) bool) {
	const entryOverhead = 80
	names := slices.AppendSeq(make([]string, 0, len(m)), maps.Keys(m))
	slices.Sort(names)
	entries, size := make([]entry, 0, len(m)), 0
	for i, name := range names {
		entries, size = append(entries, entry{[]byte(name), m[name]}), size+len(name)+entryOverhead
		isFull := size >= simhook.Apply(simhook.ReleasePage, pageBytes)
		if isFull {
			simhook.ReleasePage.Reach()
		}
		if sha256.Sum256([]byte(name))[0]%pageNames == 0 || isFull || i == len(m)-1 {
			page := Encode(entries)
			if !yield(BlobOf(page), held{page, entries}) {
				return
			}
			entries, size = entries[len(entries):], 0
		}
	}
}

// AddPages splits a manifest into pages, and adds them.
func (all Blobs) AddPages(m Manifest) (pages []Blob) {
	for b, page := range m.pages {
		all[b], pages = page, append(pages, b)
	}
	return pages
}

// AddSharedPages adds those of the wanted pages that a manifest has too, so that they need not be read and decoded.
func (all Blobs) AddSharedPages(m Manifest, wanted []Blob) {
	if len(wanted) == 0 {
		return
	}
	isWanted := setOf(wanted)
	for b, page := range m.pages {
		if isWanted[b] {
			all[b] = page
		}
	}
}

// PagesWithout returns the pages that are not among some others.
func PagesWithout(pages, others []Blob) []Blob {
	isShared := setOf(others)
	return slices.DeleteFunc(slices.Clone(pages), func(b Blob) bool { return isShared[b] })
}

func setOf(blobs []Blob) map[Blob]bool {
	set := make(map[Blob]bool, len(blobs))
	for _, b := range blobs {
		set[b] = true
	}
	return set
}

// AddFolder adds the values of a folder, and returns its manifest. Keys with a lease belong to running programs, and
// are not part of a release. The keys of the subfolders are returned separately, and their values are not added.
func (all Blobs) AddFolder(prefix string, kvs []*mvccpb.KeyValue, without Subfolders) (own, foreign Manifest) {
	own, foreign = make(Manifest, len(kvs)), Manifest{}
	for _, pair := range kvs {
		switch name := string(pair.Key[len(prefix):]); {
		case pair.Lease != 0:
		case without.Contain(name):
			foreign[name] = BlobOf(pair.Value)
		default:
			own[name] = all.Add(pair.Value)
		}
	}
	return own, foreign
}

// Set names a blob, or removes the name if the blob is zero.
func (m Manifest) Set(name string, b Blob) {
	if b.Exists() {
		m[name] = b
	} else {
		delete(m, name)
	}
}

// ErrMissing means that a value or page of a release is gone.
var ErrMissing = kvstore.Errorf(http.StatusGone, "a part of the release was deleted or changed below %s", Root)

// The limits of one read of blobs. etcd accepts 128 operations.
const readKeys, readBytes = 128, 4 << 20

// Load adds the wanted blobs to those in memory, and verifies them.
func (f Folder) Load(ctx context.Context, all Blobs, wanted []Blob) error {
	for len(wanted) > 0 {
		var batch []Blob
		var gets []txn.Op
		for size := 0; len(wanted) > 0 && len(batch) < readKeys && size < readBytes; wanted = wanted[1:] {
			if b := wanted[0]; b.Exists() && all.Value(b) == nil && !slices.Contains(batch, b) {
				batch, gets, size = append(batch, b), append(gets, txn.Get(f.Key(DataKeys+b.Hash))), size+b.Size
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
			if all.Add(txn.First(results[i]).GetValue()) != b {
				return ErrMissing
			}
		}
	}
	return nil
}

// LoadEntries returns the entries of some pages.
func (f Folder) LoadEntries(ctx context.Context, all Blobs, pages []Blob) ([]entry, error) {
	if err := f.Load(ctx, all, pages); err != nil {
		return nil, err
	}
	if len(setOf(pages)) < len(pages) { // a forged record could otherwise multiply the memory
		return nil, ErrMissing
	}
	parts := make([][]entry, len(pages))
	for i, b := range pages {
		page := all[b]
		if page.entries == nil {
			if err := json.Unmarshal(page.value, &page.entries); err != nil {
				return nil, fmt.Errorf("%w: %w", ErrMissing, err)
			}
			all[b] = page
		}
		parts[i] = page.entries
	}
	return slices.Concat(parts...), nil
}

// LoadManifest returns the manifest that some pages contain.
func (f Folder) LoadManifest(ctx context.Context, all Blobs, pages []Blob) (Manifest, error) {
	entries, err := f.LoadEntries(ctx, all, pages)
	m := make(Manifest, len(entries))
	for _, e := range entries {
		m[string(e.Name)] = e.Blob
	}
	return m, err
}

// LoadValues returns the values that some pages name. That of a deletion is nil.
func (f Folder) LoadValues(ctx context.Context, all Blobs, pages []Blob) (map[string][]byte, error) {
	m, err := f.LoadManifest(ctx, all, pages)
	if err != nil {
		return nil, err
	}
	return f.ValuesOf(ctx, all, m)
}

// ValuesOf returns the values that a manifest names. That of a deletion is nil.
func (f Folder) ValuesOf(ctx context.Context, all Blobs, m Manifest) (map[string][]byte, error) {
	if err := f.Load(ctx, all, slices.Collect(maps.Values(m))); err != nil {
		return nil, err
	}
	values := make(map[string][]byte, len(m))
	for name, b := range m {
		values[name] = all.Value(b)
	}
	return values, nil
}
