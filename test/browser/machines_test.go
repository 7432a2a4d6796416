package browser

import (
	"testing"

	"github.com/kvorum/kvorum/internal/coord"
	"github.com/kvorum/kvorum/internal/coord/machines"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestMachines_ShowsWhyAChangeWasRejected(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.sees("No machine reports its configuration.")
	for name, reason := range map[string]string{"web1": "", "web2": "unexpected <b>"} {
		r := machines.Report{Machine: name, Target: "/etc/shop", Prefixes: []string{"/c/"}, Seen: 1, Error: reason}
		if err := r.Send(t.Context(), coord.NewStore(cluster.Client().ActiveConnection())); err != nil {
			t.Fatal(err)
		}
	}
	p.sees("1 of 2 configurations current.")
	p.sees("unexpected <b>")
	p.await("the page to fit the window", "document.documentElement.scrollWidth <= innerWidth")
}
