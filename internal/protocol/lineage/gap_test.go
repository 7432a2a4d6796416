package lineage

import (
	"testing"
	"time"
)

func TestGap_CountsAsADeletionOnlyInAStoreThatHasHadTheData(t *testing.T) {
	for name, tt := range map[string]struct {
		gap  Gap
		want Verdict
	}{
		"other data in another store": {Gap{Source: OtherSource}, Apply},
		"a deletion":                  {Gap{Missing: true, Source: SourceOf(ID{1}, ID{1})}, Apply},
		"a lost folder":               {Gap{Missing: true, Source: SourceOf(ID{1}, ID{2}), Waited: time.Hour}, Keep},
		"a copy without a record":     {Gap{Missing: true, Source: SourceOf(ID{}, ID{1})}, Inquire},
		"a store without an ID":       {Gap{Missing: true, Source: SourceOf(ID{1}, ID{})}, Inquire},
		"a heartbeat may still come":  {Gap{Missing: true, Source: OtherSource, Renewal: time.Minute, Waited: time.Second}, Keep},
		"a heartbeat is overdue":      {Gap{Missing: true, Source: OtherSource, Renewal: time.Minute, Waited: time.Minute}, Apply},
	} {
		if got := tt.gap.Decide(); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
