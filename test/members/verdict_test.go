package members

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

type clusterResponse struct {
	Member, Leader string
	Answering      int
	Status         struct{ Level, Title string }
	Todo           []struct{ Title, Page string }
	Members        []struct {
		ID, Name, Version string
		Answers           bool
		EntriesBehind     *int     `json:"entries_behind"`
		RoundTripMS       *float64 `json:"round_trip_ms"`
	}
}

func askCluster(t *testing.T, m *cluster.Member) (c clusterResponse) {
	t.Helper()
	must(t, json.Unmarshal([]byte(m.User().Want("GET cluster", "", 200, "").Body), &c))
	return c
}

// Any member knows how all of them are, also without a quorum.
func TestConsole_Verdict(t *testing.T) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		asked, third := c.Others(leader)[0], c.Others(leader)[1]
		expect := func(answering int, level, title string) (last clusterResponse) {
			t.Helper()
			wait.For(t, fmt.Sprintf("%q", title), func() bool {
				last = askCluster(t, asked)
				return last.Answering == answering && last.Status.Level == level && last.Status.Title == title
			})
			return last
		}
		healthy := expect(3, "good", "Healthy. The cluster survives the loss of one member.")
		for _, m := range healthy.Members {
			if !m.Answers || m.Version == "" || m.EntriesBehind == nil || (m.RoundTripMS == nil) != (m.ID == healthy.Member) {
				t.Errorf("%+v", m)
			}
		}

		name := ""
		for _, m := range healthy.Members {
			if m.ID == healthy.Leader {
				name = m.Name
			}
		}
		leader.Kill()
		down := expect(2, "warn", name+" is down. The cluster does not survive the loss of another member.")
		if len(down.Todo) != 1 || down.Todo[0].Page != "cluster?replace="+name || down.Leader == healthy.Leader {
			t.Errorf("%+v", down)
		}
		third.Kill()
		if lost := expect(1, "bad", "No quorum. Nothing can be written."); lost.Leader != "" {
			t.Errorf("%s leads without a quorum", lost.Leader)
		}
		time.Sleep(6 * time.Second) // what is not a usual election
		leader.Restart()
		third.Restart()
		expect(3, "good", "Healthy. The cluster survives the loss of one member.")
		wait.For(t, "an event about the time without a leader", func() bool {
			r, err := c.HTTP.Get(asked.URL + "/api/v1/events")
			if err != nil {
				return false
			}
			defer r.Body.Close()
			events, _ := io.ReadAll(r.Body)
			return strings.Contains(string(events), ` without a leader"`)
		})
	})
}
