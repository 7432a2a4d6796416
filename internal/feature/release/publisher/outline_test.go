package publisher

import (
	"encoding/json"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// The samples have what version 0.9.0 has added in commits 709e6f31 and 8014be38, which every later version must read.
func TestStoredOutlineHeadAndDeparture_RemainReadable(t *testing.T) {
	const sample = `{"history":"01000000000000000000000000000000","keys":[3140320430]}`
	keys := map[string][]byte{"/c/a": nil}
	equal(t, string(release.Encode(release.OutlineOf(lineage.ID{1}, keys))), sample)
	var o release.Outline
	must(t, json.Unmarshal([]byte(sample), &o))
	equal(t, string(release.Encode(o)), sample)
	var h release.Head
	must(t, json.Unmarshal([]byte(`{"current":1,"drift_only":true}`), &h))
	equal(t, h.HasRelease(), false)
	var a release.Attempt
	must(t, json.Unmarshal([]byte(`{"changes":"x","departed":true}`), &a))
	equal(t, a.Departed, true)
	equal(t, string(release.Encode(a)), `{"changes":"x","departed":true}`)
}

// The store has no history ID, so its history must not be taken for that of the release because of one key.
func TestFollow_KeepsAReleaseUntilTheSameKeysAreReleased(t *testing.T) {
	withFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put("/c/a", []byte("stray"), 0))
		content := f.run(subscriber.Handler{Kept: release.Content{
			Keys:    map[string][]byte{"a": nil, "b": nil},
			Outline: release.OutlineOf(lineage.ID{}, map[string][]byte{"/c/a": nil, "/c/b": nil}),
		}})
		equal(t, content(), "nothing")
		end := f.start("a=2", "1:1h")
		_, err := f.Abort(t.Context(), "bob", 0)
		must(t, err)
		wantError(t, end(), "bob")
		equal(t, content(), "a= b=")
		must(t, f.start("a=stray", "")())
		equal(t, content(), "a=stray")
	})
}
