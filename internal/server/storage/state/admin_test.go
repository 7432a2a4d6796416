package state_test

import (
	"bytes"
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func administer(q *commandpb.AdminRequest) state.Command {
	return state.Command{Kind: state.Administer, Request: q}
}

func TestAdminRecords_SurviveRestartAndSnapshot(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, true)
	defer func() { m.Close() }()
	before := m.View()
	m.apply(t,
		administer(state.SetAdminRecord("a", "\xff\x00", []byte("1"))), administer(state.SetAdminRecord("a", "", nil)),
		administer(state.SetAdminRecord("ab", "x", nil)), administer(state.SetAdminRecord("a", "gone", nil)),
		administer(state.DeleteAdminRecord("a", "gone")))
	if m.View().SameUsers(before) || m.View().Users().Revision() != 6 {
		t.Errorf("the changes are not visible in the revision %d of users", m.View().Users().Revision())
	}
	invalid := state.SetAdminRecord("a", "partial", nil)
	invalid.Set = append(invalid.Set, &commandpb.AdminRecord{Kind: "a", Value: []byte(strings.Repeat("x", 9000))})
	if f := m.apply(t, administer(invalid))[0].Refusal; f != fault.Malformed {
		t.Errorf("a record that is too large: %v", f)
	}
	if err := m.Flush(); err != nil {
		t.Fatal(err)
	}
	m.crash(t, 0)
	other := newTestMachineWithFormat(t, state.Format, false)
	defer other.Close()
	var snapshot bytes.Buffer
	if _, err := m.WriteSnapshot(&snapshot); err != nil {
		t.Fatal(err)
	}
	if err := other.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	for _, v := range []*state.View{m.View(), other.View()} {
		if d := cmp.Diff(map[string]string{"": "", "\xff\x00": "1"}, maps.Collect(v.AdminRecords("a"))); d != "" {
			t.Error(d)
		}
	}
}

func TestAdminRecords_NeedFormat9(t *testing.T) {
	m := newTestMachineWithFormat(t, 8, false)
	defer m.Close()
	if f := m.apply(t, administer(state.SetAdminRecord("a", "b", nil)))[0].Refusal; f != fault.NotCapable {
		t.Error(f)
	}
}

func TestAdminRecords_AreReplacedByThoseOfTheSource(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	defer m.Close()
	for _, name := range []string{"first", "second"} {
		users := &commandpb.FollowedUsers{Revision: 7, Records: state.SetAdminRecord("a", name, nil).Set}
		q := &commandpb.FollowRequest{Source: "source", Copying: true, Users: users}
		if f := m.apply(t, state.Command{Kind: state.FollowSource, Principal: state.Cluster, Request: q})[0].Refusal; f != nil {
			t.Fatal(f)
		}
		got := maps.Collect(m.View().AdminRecords("a"))
		if _, ok := got[name]; !ok || len(got) != 1 || m.View().Users().Revision() != 7 {
			t.Errorf("records %v at revision %d", got, m.View().Users().Revision())
		}
	}
	if m.apply(t, administer(state.DeleteAdminRecord("a", "second")))[0].Refusal == nil {
		t.Error("a cluster that follows has changed a record")
	}
}
