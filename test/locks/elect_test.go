//go:build process && unix

package locks

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestElect_LeadsAndIsObserved(t *testing.T) {
	t.Parallel()
	s := cluster.Start(t, cluster.Options{}).User()
	a := s.Start("elect p a")
	key := a.Line("^p/")
	a.Line("^a$")
	b := s.Start("elect p b --ttl 30 -- sh -c", "echo leads; exec sleep 600")
	s.Await("GET locks/p", `"waiting":1`)
	since := s.Match("GET locks/p", "", 200, `"holders":\[[^]]*"value":"a"`).Field("revision")
	s.Match("GET locks/p?wait=10ms&since="+since, "", 200, `"holders":\[[^]]*"value":"a"`)
	observed := s.Later("GET locks/p?wait=2m&since=" + since)

	s.Run("del", key)
	a.Ends(1, "^Error: elect: the leadership was lost")
	b.Line("^leads$")
	if r := <-observed; !strings.Contains(r.Field("holders"), `"value":"b"`) {
		t.Errorf("the observer got %s", r.Body)
	}
	listener := s.Start("etcdctl elect -l p")
	listener.Line("^p/")
	listener.Line("^b$")
}
