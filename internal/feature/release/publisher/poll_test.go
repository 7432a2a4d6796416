package publisher

import (
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/route"
)

func TestPolls_DoNotRenewAWithdrawnReport(t *testing.T) {
	for _, c := range []struct {
		process, next string
		reports       int
	}{{"old", "", 0}, {"", "", 0}, {"old", "release", 0}, {"old", "restart", 1}} {
		withFolder(t, func(t *testing.T, f fixture) {
			f.publish("a=1")
			polls, m := poll.NewPolls(route.Host{}, 1<<20), release.Machine{Name: "m"}
			first, err := polls.Do(t.Context(), f.shared(), poll.Poll{Machine: m, Process: c.process})
			must(t, err)
			pending := make(chan error, 1)
			go func() {
				_, err := polls.Do(t.Context(), f.shared(), poll.Poll{Machine: m, Process: c.process, Version: first.Version, Wait: 8 * time.Second})
				pending <- err
			}()
			time.Sleep(time.Second)
			_, err = polls.Do(t.Context(), f.shared(), poll.Poll{Machine: m, Process: c.process, Version: first.Version, Stopping: true})
			must(t, err)
			switch c.next {
			case "release":
				f.publish("a=2")
			case "restart":
				_, err = polls.Do(t.Context(), f.shared(), poll.Poll{Machine: m, Process: "new"})
				must(t, err)
			}
			must(t, <-pending)
			roster, err := f.roster(t.Context())
			must(t, err)
			if all := roster.Machines(); len(all) != c.reports || (len(all) > 0 && all[0].Shared) {
				t.Errorf("%+v: the reports are %+v", c, all)
			}
		})
	}
}
