package subscriber

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// A fixture is the folder /c/ in an empty store, with a simulated clock. The tests that need a real publisher are in its package.
type fixture struct {
	release.Folder
	store *memstore.Store
}

func withFolder(t *testing.T, test func(*testing.T, fixture)) {
	synctest.Test(t, func(t *testing.T) {
		s := memstore.New(t)
		test(t, fixture{release.Folder{Store: s.Store, Prefix: "/c/", Timeout: time.Second}, s})
	})
}

// publish stores what a subscriber sees of a first release.
func (f fixture) publish() {
	f.store.Write(txn.Put("/c/a", []byte("1"), 0))
	f.store.Write(txn.Put(f.Key(release.HeadKey), release.Encode(release.Head{Current: 1}), 0))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func equal[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}
