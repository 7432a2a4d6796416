package release

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// The samples have what version 0.9.0 has added in commits 709e6f31 and 8014be38, which every later version must read.
func TestStoredOutlineHeadAndDeparture_RemainReadable(t *testing.T) {
	const sample = `{"history":"01000000000000000000000000000000","keys":[3140320430]}`
	keys := map[string][]byte{"/c/a": nil}
	equal(t, string(encode(outlineOf(lineage.ID{1}, keys))), sample)
	var o Outline
	must(t, json.Unmarshal([]byte(sample), &o))
	equal(t, string(encode(o)), sample)
	var h head
	must(t, json.Unmarshal([]byte(`{"current":1,"drift_only":true}`), &h))
	equal(t, h.hasRelease(), false)
	var a attempt
	must(t, json.Unmarshal([]byte(`{"changes":"x","departed":true}`), &a))
	equal(t, a.Departed, true)
	equal(t, string(encode(a)), `{"changes":"x","departed":true}`)
}

func TestOutline_SamplesALargeFolder(t *testing.T) {
	folder := func(size int) map[string][]byte {
		keys := map[string][]byte{}
		for i := range size {
			keys[fmt.Sprint("/c/", i)] = nil
		}
		return keys
	}
	h := held{outline: outlineOf(lineage.ID{1}, folder(5000))}
	equal(t, len(encode(h.outline)) < 2000, true)
	for size, isMissing := range map[int]bool{1750: true, 3250: false} {
		s := Snapshot{Keys: folder(size)}
		h.compare(&s)
		equal(t, s.isMissing, isMissing)
	}
}

// The store has no history ID, so its history must not be taken for that of the release because of one key.
func TestFollow_KeepsAReleaseUntilTheSameKeysAreReleased(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put("/c/a", []byte("stray"), 0))
		content := f.run(Handler{Kept: Content{
			Keys:    map[string][]byte{"a": nil, "b": nil},
			Outline: outlineOf(lineage.ID{}, map[string][]byte{"/c/a": nil, "/c/b": nil}),
		}})
		equal(t, content(), "nothing")
		end := f.start("a=2", "1:1h")
		_, err := f.Abort(t.Context(), "bob")
		must(t, err)
		wantError(t, end(), "bob")
		equal(t, content(), "a= b=")
		must(t, f.start("a=stray", "")())
		equal(t, content(), "a=stray")
	})
}
