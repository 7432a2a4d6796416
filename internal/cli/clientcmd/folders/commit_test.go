package folders

import (
	"slices"
	"testing"
	"time"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
)

func TestRestoreKeys_LeavesKeysThatChangeMeanwhile(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c := s.Client()
	put := func(key, value string) {
		t.Helper()
		if _, err := c.Put(t.Context(), key, value); err != nil {
			t.Fatal(err)
		}
	}
	put("a", "new") // 2
	put("b", "new") // 3
	put("c", "new") // 4
	var all []plan.Change
	for i, name := range []string{"a", "b", "c"} {
		all = append(all, plan.Change{Key: name, Value: []byte("old"), Revision: int64(2 + i)})
	}
	put("b", "newer")
	a := new(cli.App)
	a.CommandTimeout = time.Minute
	done, err := commit(t.Context(), a, nil, &cli.Session{Conn: &cluster.Conn{Client: c}}, all, true)
	if err != nil || done.written != 2 || !slices.Equal(done.skipped, []string{"b"}) {
		t.Errorf("got %+v, %v", done, err)
	}
	for name, want := range map[string]string{"a": "old", "b": "newer", "c": "old"} {
		if r, err := c.Get(t.Context(), name); err != nil || string(r.Kvs[0].Value) != want {
			t.Errorf("%s: %v, %v, want %s", name, r, err, want)
		}
	}
}
