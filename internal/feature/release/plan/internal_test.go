package plan

import (
	"fmt"
	"strings"
	"testing"
)

func TestPlans_LeaveInternalKeysAlone(t *testing.T) {
	const stored = "a=1 kvorum/job=1 kvorum0=1"
	check := func(p Plan, err error, changes string, warns bool) {
		t.Helper()
		if warned := strings.Contains(fmt.Sprint(p.Warnings), sparesInternal); err != nil || describe(p.Changes) != changes || warned != warns {
			t.Errorf("got %q, %q and %v, want %q", describe(p.Changes), p.Warnings, err, changes)
		}
	}
	root, prune := parseFolder("/", stored), ApplyOptions{Prune: true}
	applied, err := Apply(parseDocument(t, "kvorum/done: 1"), Target{Folder: root}, prune)
	check(applied.Plan, err, "-/a -/kvorum0", true)
	applied, err = Apply(parseDocument(t, "a: 2"), Target{Folder: root}, ApplyOptions{})
	check(applied.Plan, err, "/a=2", false)
	applied, err = Apply(parseDocument(t, "done: 1"), Target{Folder: parseFolder("/kvorum/", "job=1")}, prune)
	check(applied.Plan, err, "+/kvorum/done=1 -/kvorum/job", false)

	copied, err := Copy(parseFolder("b/", stored), parseFolder("/", ""), Duplicate, ChangeTTLs)
	check(copied.Plan, err, "+/a=1 +/kvorum0=1", true)
	copied, err = Copy(root, parseFolder("b/", ""), Move, ChangeTTLs)
	check(copied.Plan, err, "+b/a=1 +b/kvorum0=1 -/a -/kvorum0", true)

	finished := func(yield func(Difference, error) bool) {
		yield(Difference{Name: "/kvorum/job", From: Key{Revision: 1}}, nil)
	}
	for prefix, changes := range map[string]string{"": "", "/": "", "/k": "", "/kvorum": "+/kvorum/job=", "/kvorum/j": "+/kvorum/job="} {
		restored, err := Restore(prefix, finished, nil, ChangeTTLs)
		check(restored.Plan, err, changes, changes == "")
	}

	deleted, err := DeleteRange([]byte("/"), []byte("0"), 9, root.Keys)
	check(deleted.Plan, err, "", true)
	ranges := ""
	for _, s := range deleted.Steps {
		op := s.Txn.Success[0].GetRequestDeleteRange()
		ranges += fmt.Sprintf("[%s %s)", op.Key, op.RangeEnd)
	}
	if ranges != "[/ /kvorum/)[/kvorum0 0)" {
		t.Errorf("the deleted ranges are %s", ranges)
	}
}
