package folders

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/feature/release/machines"
)

func TestSummaryOf_CountsALargeFleetInAFewLines(t *testing.T) {
	all := make([]machines.Machine, 5000)
	for i := range all {
		all[i].Machine, all[i].Status = fmt.Sprintf("web%04d", i), machines.Current
		if i >= 2000 {
			all[i].Status = machines.Silent
		}
	}
	all[7].Status, all[1500].Status = machines.Failed, machines.Failed
	got := SummaryOf(all)
	const want = "1998 of 5000 are current.\n2 failed: web0007, web1500\n3000 silent: web2000, web2001, "
	if !strings.HasPrefix(got, want) || !strings.HasSuffix(got, " more\n") || len(got) > 400 {
		t.Errorf("the summary is %q", got)
	}
	if got := SummaryOf(all[:overviewRowsMax]); got != "" {
		t.Errorf("a short list has the summary %q", got)
	}
}
