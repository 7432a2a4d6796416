package plan

import (
	"errors"
	"fmt"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestDelete_IncludesOwnedKeys(t *testing.T) {
	p, err := Delete(parseFolder("", "a=1 l=1@lease t=1@ttl").Keys)
	if err != nil {
		t.Fatal(err)
	}
	outcome{changes: "-a -l -t"}.check(t, p)
	if _, err := Delete(failing("", "a=1").Keys); !errors.Is(err, errRead) {
		t.Errorf("the error is %v", err)
	}
}

func TestDeleteRange_CoversTheRangeWithoutGaps(t *testing.T) {
	for count, want := range map[int][]string{
		0:             nil,
		rangeKeys:     {"20000 in [k, l) created before 10"},
		rangeKeys + 1: {"20000 in [k, k20000) created before 10", "1 in [k20000, l) created before 10"},
	} {
		keys := make([]Key, count)
		for i := range keys {
			keys[i].Name = fmt.Sprintf("k%05d", i)
		}
		p, err := DeleteRange([]byte("k"), []byte("l"), 9, List(keys))
		var got []string
		for _, s := range p.Steps {
			guard, op := s.Txn.Compare[0], s.Txn.Success[0].GetRequestDeleteRange()
			if string(guard.Key) != string(op.Key) || string(guard.RangeEnd) != string(op.RangeEnd) {
				t.Errorf("%v does not guard %v", guard, op)
			}
			got = append(got,
				fmt.Sprintf("%d in [%s, %s) created before %d", s.Keys, op.Key, op.RangeEnd, guard.GetCreateRevision()))
		}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%d keys: %v\n%s", count, err, diff)
		}
	}
	if _, err := DeleteRange([]byte("a"), []byte("b"), 9, failing("", "a=1").Keys); !errors.Is(err, errRead) {
		t.Errorf("the error is %v", err)
	}
}
