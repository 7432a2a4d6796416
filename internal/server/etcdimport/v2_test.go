package etcdimport

import (
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Requests in the log have the results that they had in etcd. make compat compares many more.
func TestV2Store_Requests(t *testing.T) {
	s, err := openV2Store(t.TempDir(), 0)
	must(t, err)
	defer s.close()
	for _, q := range []v2Request{
		{method: "POST", path: "/1", value: "in order"}, // at index 1
		{method: "PUT", path: "/1/dir/file", value: "a"},
		{method: "PUT", path: "/1/dir/file", value: "b", prevIndex: 1}, // differs
		{method: "PUT", path: "/1/dir/file", value: "c", prevIndex: 2}, // becomes 3
		{method: "PUT", path: "/1/dir/file", value: "d", prevValue: "b"},
		{method: "PUT", path: "/1/expired", deadline: 1000},
		{method: "PUT", path: "/1/later", deadline: 3000},
		{method: "SYNC", time: 2000},
		{method: "PUT", path: "/1/taken", value: "v2"},
		{method: "DELETE", path: "/1", recursive: true}, // refused
		{method: "PUT", path: "/0/members/1", value: "of etcd itself"},
	} {
		must(t, s.request(&q))
	}

	m, err := state.Open(state.Options{Memory: state.NewMemory()})
	must(t, err)
	defer m.Close()
	l, err := m.Load()
	must(t, err)
	defer l.Close()
	must(t, l.Add(&state.Record{Revision: 5, Key: []byte("/taken"), Value: []byte("v3"), Create: 5, Version: 1}))
	copied, conflicts, err := s.copyTo(l)
	if err != nil || copied != 3 || !slices.Equal(conflicts, []string{"/taken"}) {
		t.Errorf("copied %d, conflicts %q: %v", copied, conflicts, err)
	}
	must(t, l.Commit())
	var got []string
	root, _, err := m.View().Node("/", true)
	must(t, err)
	var visit func(n state.Node)
	visit = func(n state.Node) {
		if !n.Dir {
			got = append(got, n.Path+"="+n.Value)
		}
		for _, below := range n.Nodes {
			visit(below)
		}
	}
	visit(root)
	slices.Sort(got)
	if want := []string{"/00000000000000000001=in order", "/dir/file=c", "/later=", "/taken=v3"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
