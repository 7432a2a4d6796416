package etcdsnapshot_test

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// made is when and by whom a revision was made.
type made struct {
	Time int64
	By   state.Author
}

func history(t *testing.T, m *state.Machine) map[state.Revision]made {
	t.Helper()
	all := map[state.Revision]made{}
	for r := state.Revision(2); r <= m.View().Revision; r++ {
		time, _, err := m.View().TimeOf(r)
		check(t, err)
		author, _, err := m.View().AuthorOf(r)
		check(t, err)
		all[r] = made{time, author}
	}
	return all
}

func (s *store) putBy(user string) {
	s.t.Helper()
	s.command(state.Command{Kind: state.Put, Principal: state.Principal{User: user}, Request: put("a", 0)})
}

func (s *store) stamp(time int64) {
	s.t.Helper()
	s.apply(state.Timestamp, &commandpb.TimestampRequest{Time: time})
}

// A snapshot and the changes that continue it contain when and by whom revisions were made.
func TestHistory_SurvivesARestore(t *testing.T) {
	m := newStore(t)
	m.putBy("ann") // 2
	m.putBy("ann") // 3
	m.stamp(1000)
	m.putBy("ben") // 4
	m.stamp(2000)
	base := parse(t, save(t, m.Machine))
	m.putBy("ben") // 5
	m.stamp(3000)
	m.putBy("")    // 6
	m.putBy("ann") // 7
	m.stamp(4000)
	want := history(t, m.Machine)
	if want[4] != (made{2000, state.Author{User: "ben"}}) {
		t.Fatal(want)
	}
	next := changes(t, m.Machine, 4)
	if d := cmp.Diff(want, history(t, loadAll(t, base, 7, next))); d != "" {
		t.Error(d)
	}
	delete(want, 7)
	want[6] = made{4000, state.Author{}}
	if d := cmp.Diff(want, history(t, loadAll(t, base, 6, next))); d != "" {
		t.Error("up to revision 6:", d)
	}
}

// What has no recorded time gets that of the last change before, and not that of the first start.
func TestHistory_ClaimsNoTimes(t *testing.T) {
	m := newStore(t)
	m.putBy("ann")
	m.stamp(1000)
	m.putBy("ann")
	restored := &store{load(t, save(t, m.Machine)), t, genesis.Index}
	restored.stamp(5000)
	if all := history(t, restored.Machine); all[2].Time != 1000 || all[3].Time != 1000 {
		t.Errorf("times: %v", all)
	}

	restored = &store{load(t, recorded(t, "etcd-3.7.db.gz")), t, genesis.Index}
	v := restored.View()
	restored.stamp(5000)
	restored.command(state.Command{Kind: state.Put, Principal: state.Cluster, Request: put("new", 0)})
	restored.stamp(6000)
	all := history(t, restored.Machine)
	if all[v.Revision].Time != 0 || all[v.Revision+1].Time != 6000 {
		t.Errorf("times: %v", all)
	}
	for time, want := range map[int64]state.Revision{1: 0, 4999: 0, 6000: v.Revision + 1} {
		if got, err := restored.View().RevisionAt(time); err != nil || got != want {
			t.Errorf("revision at %d: %d %v, want %d", time, got, err, want)
		}
	}
}

func TestLoad_RefusesNewerFormat(t *testing.T) {
	w, err := etcdfile.NewWriter([]etcdfile.Bucket{{Name: "kvorumFormat", Pairs: func(visit func(key, value []byte) error) error {
		return visit([]byte("format"), binary.BigEndian.AppendUint32(nil, etcdsnapshot.Format+1))
	}}})
	check(t, err)
	var b bytes.Buffer
	_, err = w.WriteTo(&b)
	check(t, err)
	l, err := newMachine(t).Load()
	check(t, err)
	defer l.Close()
	if err := etcdsnapshot.Load(t.Context(), parse(t, b.Bytes()), l); err == nil || !strings.Contains(err.Error(), "written by a newer version") {
		t.Error(err)
	}
}
