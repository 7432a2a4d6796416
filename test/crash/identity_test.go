//go:build process

package crash

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
)

// refused waits until a started member ends, and verifies its single error
// line.
func (m *clusterMember) refused(t *testing.T, says ...string) {
	t.Helper()
	if code := m.ExitCode(t); code != 1 {
		t.Errorf("%s ended with %d", m.name, code)
	}
	line := oneLine(t, m.Log.String())
	for _, text := range says {
		if !strings.Contains(line, text) {
			t.Errorf("does not contain %q: %s", text, line)
		}
	}
}

// TestStart_WithWrongIdentityIsRefused replaces a member by servers with
// another identity, while its cluster continues.
func TestStart_WithWrongIdentityIsRefused(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, steadyFlags)
	c.put(10, 10)
	lead := c.leader()
	term := c.status(lead).RaftTerm
	place, other := c.others(lead)[0], c.others(lead)[1]
	place.Kill()
	own := place.dir

	// The right name and addresses, but no data.
	place.dir = newSite(t).dir
	c.start(place, "new")
	place.refused(t, fmt.Sprintf("%x", place.id), "has already been bootstrapped",
		"kvorum rejoin --data-dir "+place.dir)
	c.start(place, "existing")
	place.refused(t, fmt.Sprintf("%x", place.id), "has run before", "kvorum rejoin --data-dir "+place.dir)

	// Another cluster token, and another member list.
	place.flags = []string{"--initial-cluster-token=another"}
	c.start(place, "new")
	c.awaitLog(place, "an initial member of this new cluster still runs in another one")
	place.Kill()
	place.dir = newSite(t).dir // it may have stored its identity before the kill
	place.flags = []string{"--initial-cluster=" + place.name + "=" + place.url + "," + other.name + "=" + other.url}
	c.start(place, "new")
	place.refused(t, "already runs in cluster", "would bootstrap cluster", "--initial-cluster")

	// Another member's data.
	other.Kill()
	place.dir, place.flags = newSite(t).dir, nil
	if err := os.CopyFS(place.dir, os.DirFS(other.dir)); err != nil {
		t.Fatal(err)
	}
	c.start(other, "new")
	other.ready(t, other.client)
	before := contents(t, place.dir)
	c.start(place, "new")
	place.refused(t, place.dir, fmt.Sprintf("holds the data of member %x", other.id), fmt.Sprintf("is member %x", place.id), "--data-dir")
	for _, line := range difference(before, contents(t, place.dir)) {
		if !strings.Contains(line, place.dir+"/table/") { // which its engine puts in order
			t.Errorf("the directory was changed: %s", line)
		}
	}

	// Names and addresses of other members.
	place.dir = newSite(t).dir
	place.flags = []string{"--name=" + other.name}
	c.start(place, "new")
	place.refused(t, "--initial-cluster says that "+other.name+" is at ", "--initial-advertise-peer-urls", "make both the same")
	place.flags = []string{fmt.Sprintf("--initial-cluster=%s=%s,%s=%s", place.name, place.url, other.name, place.url)}
	c.start(place, "new")
	if code := place.ExitCode(t); code != 2 || !strings.Contains(place.Log.String(), place.url+" is assigned to both ") {
		t.Errorf("an address for two: code %d\n%s", code, place.Log)
	}
	if _, err := other.client.MemberAdd(t.Context(), []string{place.url}); !refusedWith(err, fault.PeerURLExists) {
		t.Errorf("an address was added twice: %v", err)
	}

	// A cluster of its own, where the member was.
	place.flags = []string{"--initial-cluster=" + place.name + "=" + place.url}
	c.start(place, "new")
	place.ready(t, place.client)
	c.awaitLog(other, "cluster ID mismatch", "remedy", "rejoin it with an empty data directory")
	place.Kill()

	place.dir, place.flags = own, nil
	c.start(place, "new")
	place.ready(t, place.client)
	c.put(10, 20)
	c.wantEqual()
	if now := c.status(c.leader()).RaftTerm; now != term {
		t.Errorf("term %d before, %d after", term, now)
	}
}
