package scenarios

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/wait"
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

func askCluster(t *testing.T, m *member) (c clusterResponse) {
	t.Helper()
	r, err := m.c.web.Get(m.url + "/api/v1/cluster")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if err := json.NewDecoder(r.Body).Decode(&c); err != nil || r.StatusCode != http.StatusOK {
		t.Fatal(r.Status, err)
	}
	return c
}

// Any member knows how all of them are, also without a quorum.
func TestConsole_Verdict(t *testing.T) {
	withCluster(t, nil, func(t *testing.T, c *cluster) {
		leader := c.leader()
		asked, third := c.others(leader)[0], c.others(leader)[1]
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
		leader.kill()
		down := expect(2, "warn", name+" is down. The cluster does not survive the loss of another member.")
		if len(down.Todo) != 1 || down.Todo[0].Page != "cluster?replace="+name || down.Leader == healthy.Leader {
			t.Errorf("%+v", down)
		}
		third.kill()
		if lost := expect(1, "bad", "No quorum. Nothing can be written."); lost.Leader != "" {
			t.Errorf("%s leads without a quorum", lost.Leader)
		}
		time.Sleep(6 * time.Second) // what is not a usual election
		leader.restart()
		third.restart()
		expect(3, "good", "Healthy. The cluster survives the loss of one member.")
		wait.For(t, "an event about the time without a leader", func() bool {
			r, err := c.web.Get(asked.url + "/api/v1/events")
			if err != nil {
				return false
			}
			defer r.Body.Close()
			events, _ := io.ReadAll(r.Body)
			return strings.Contains(string(events), ` without a leader"`)
		})
	})
}
