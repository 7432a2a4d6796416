package member

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// A v2 key must also expire if its TTL has passed while the member was down.
func TestV2Keys_ExpireOnTime(t *testing.T) { synctest.Test(t, testV2KeysExpireOnTime) }

func testV2KeysExpireOnTime(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	fs := vfs.NewMem()
	open := func(fresh bool) *running {
		m, err := Open(testOptions(fs, fresh, keepFew))
		if err != nil {
			t.Fatal(err)
		}
		return start(m)
	}
	began := time.Now()
	set := func(m *running, path string, in time.Duration) time.Time {
		end := began.Add(in)
		q := state.TreeRequest{Op: state.TreeSet, Path: path, Value: "v", Deadline: end.UnixNano()}
		command, err := state.Command{Kind: state.Tree, Encoded: q.Append(nil)}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		out, err := m.Propose(ctx, command)
		if err != nil || out.Change == nil {
			t.Fatal(out.TreeError, err)
		}
		return end
	}
	// expired waits until n keys have expired and returns them.
	expired := func(m *running, from state.Revision, n int) (paths []string) {
		for e, err := range m.Hub().Follow(ctx, state.Span{Key: []byte("/"), End: []byte("0")}, from) {
			if err != nil {
				t.Fatal(err)
			}
			changes, err := m.View().TreeChanges(e.Revision)
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range changes {
				if c.Action == "expire" {
					paths = append(paths, c.Node.Path)
				}
			}
			if len(paths) == n {
				break
			}
		}
		return paths
	}

	m := open(true)
	last := set(m, "/b", 900*time.Millisecond)
	set(m, "/a", 800*time.Millisecond)
	set(m, "/later", time.Hour)
	if got, want := expired(m, 2, 2), []string{"/a", "/b"}; !slices.Equal(got, want) {
		t.Errorf("expired: %v, want %v", got, want)
	}
	if early := time.Until(last); early > 0 {
		t.Errorf("expired %v too early", early)
	}
	end := set(m, "/c", 1500*time.Millisecond)
	if err := m.shutdown(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-time.After(time.Until(end)):
	case <-ctx.Done():
	}
	m = open(false)
	if got := expired(m, 7, 1); !slices.Equal(got, []string{"/c"}) {
		t.Errorf("expired: %v", got)
	}
	if _, _, err := m.View().Node("/later", false); err != nil {
		t.Error(err)
	}
	if err := m.shutdown(); err != nil {
		t.Fatal(err)
	}
}
