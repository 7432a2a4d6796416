package services

import (
	"encoding/json"
	"net/http"
	"strings"

	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// lists waits until a list of instances is want, in the form "n1:passing n2:failing".
func lists(n cluster.User, query, want string) {
	n.T().Helper()
	wait.For(n.T(), query+" to list "+want, func() bool {
		var list struct{ Instances []services.Instance }
		r := n.Send("GET services/"+query, "")
		var got []string
		_ = json.Unmarshal([]byte(r.Body), &list) // the status says whether it is a list
		for _, in := range list.Instances {
			got = append(got, in.ID+":"+string(in.Status))
		}
		return r.Status == http.StatusOK && strings.Join(got, " ") == want
	})
}
