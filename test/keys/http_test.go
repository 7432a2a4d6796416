package keys

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestKeys_AcceptAnyBytes(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		var everyByte []byte
		for b := range 256 {
			everyByte = append(everyByte, byte(b))
		}
		team := member.ViaProxy("/team/")
		for _, n := range []cluster.User{member, team} {
			for key, value := range map[string]string{
				"/a//../b/": "<html><script>", string(everyByte): string(everyByte), "\x00": "", "form": "key=other",
			} {
				path := " kv?key=" + url.QueryEscape(key)
				n.Want("GET"+path, "", 404, "no key")
				written := n.Want("PUT"+path, value, 200, "")
				r := n.Want("GET"+path, "", 200, "")
				if r.Body != value || written.Body != fmt.Sprintf(`{"revision":%s}`+"\n", r.Header.Get("Kvorum-Revision")) {
					t.Errorf("%q: %+v after %s", key, r, written.Body)
				}
				if r.Header.Get("Content-Type") != "application/octet-stream" || r.Header.Get("X-Content-Type-Options") != "nosniff" {
					t.Errorf("a browser may render the value: %v", r.Header)
				}
				n.Want("DELETE"+path, "", 200, `"deleted":true`)
				n.Want("DELETE"+path, "", 200, `"deleted":false`)
			}
			before := n.Revision()
			n.Want("PUT kv", "x", 400, `"field":"key"`)
			n.Want("DELETE kv?key=", "", 400, `"field":"key"`)
			n.Want("DELETE kv?key=a&prefix", "", 400, "unknown")
			n.Want("PUT kv?key=a", strings.Repeat("x", 1536<<10), 413, "too large")
			n.Want("PUT kv?key=a", strings.Repeat("x", 1536<<10+1), 413, "larger than")
			n.With("Origin", "https://other.example").Want("PUT kv?key=a", "x", 403, "another site")
			if after := n.Revision(); after != before {
				t.Errorf("rejected requests have moved the revision from %s to %s", before, after)
			}
			n.Want("GET openapi.yaml", "", 200, "operationId: putKey")
		}
		team.Want("PUT kv?key=k", "of the team", 200, "")
		member.Want("GET kv?key=/team/k", "", 200, "of the team")

		member.Await("PUT quotas/prefix?prefix=/team/&keys=1", `"keys_max":1`) // once the format is raised
		team.Want("PUT kv?key=second", "", 429, "space exceeded")
	})
}

func TestKeys_AreReadOnlyAtAFollower(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		source := c.User()
		source.Want("PUT kv?key=k", "copied", 200, "")
		follower := c.StartStandby().User()
		follower.Await("GET kv?key=k", "copied")
		follower.Want("PUT kv?key=k", "x", 503, "follow")
		follower.Want("DELETE kv?key=k", "", 503, "follow")
	})
}

// The routes of a member and those of modules parse in the same way.
func TestRouter_ParsesAllRoutesAlike(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		n := c.User()
		n.Want("PUT kv?key=k", strings.Repeat("x", 70<<10), 200, "")
		n.Want("GET history?key=k&full=0", "", 200, `"truncated":true`)
		for _, full := range []string{"full", "full=1", "full=true"} {
			if r := n.Want("GET history?key=k&"+full, "", 200, ""); strings.Contains(r.Body, "truncated") {
				t.Errorf("%s truncates the value", full)
			}
		}
		n.Want("GET history?key=k&limit=1", `{"ignored":true}`, 200, `"created"`)
		for request, field := range map[string]string{
			"GET ls?limit=0": "limit", "GET ls?revision=x": "revision", "GET history?key=k&full=maybe": "full",
			"GET ls?limit=1&limit=2": "limit", "GET samples?since=x": "since", "GET folder?prefix=k&since=x": "since",
		} {
			n.Want(request, "", 400, `"code":3,"field":"`+field+`"`)
		}
		n.Want("DELETE session", "any body", 200, "")
		n.Want("POST ls", "", 405, "accepts only GET")
		n.Want("GET missing", "", 404, "no such path")
	})
}

func TestRouter_AcceptsPasswordsOnAllRoutes(t *testing.T) {
	log := filepath.Join(t.TempDir(), "audit.log")
	cluster.Virtual(t, cluster.Options{Flags: []string{"--audit-log=all", "--audit-log-file=" + log}}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		member.As("ann").Want("GET cluster", "", 200, "") // ignored while authentication is disabled
		for _, args := range []string{"user add root:pw", "user add ann:pw", "auth enable"} {
			member.Run(args)
		}
		for _, n := range []cluster.User{member, member.ViaProxy("")} {
			n.As("root").Want("PUT kv?key=/k", "secret", 200, "")
			n.As("root").Want("GET keys?prefix=/k", "", 200, "secret")
			n.As("ann").Want("GET session", "", 200, `"user":"ann"`)
			n.As("ann").Want("GET backups", "", 403, "")
			n.As("eve").Want("GET keys", "", 401, "authentication failed")
			n.As("eve").Want("GET session", "", 200, `"user":""`)
			n.Want("GET kv?key=/k", "", 401, "")
			n.Want("GET openapi.yaml", "", 200, "")
		}
		// A password outlasts its token, but not its own change.
		member.As("root").Want("POST /api/v1/token-keys/retire", "", 200, "")
		member.As("root").Want("POST /api/v1/token-keys/drop", "", 200, "")
		member.As("ann").Want("GET session", "", 200, `"user":"ann"`)
		member.Run("user delete ann --user=root:pw")
		member.As("ann").Want("GET ls", "", 401, "")

		wait.For(t, "the audit log", func() bool {
			text, _ := os.ReadFile(log)
			return strings.Contains(string(text), `"call":"/etcdserverpb.KV/Put","key":"/k"`) &&
				strings.Contains(string(text), `"call":"GET /api/v1/keys","key":"/k"`)
		})
	})
}

// Each request is denied, and succeeds after the commands in the response were run.
func TestRouter_NamesGrantsThatWork(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		member := c.User()
		for _, args := range []string{
			"user add root:pw", "user add ann:pw", "role add team", "user grant-role ann team", "auth enable",
		} {
			member.Run(args)
		}
		member.Await("GET services", "user name is empty") // the list of services notices a change within two seconds
		for _, n := range []cluster.User{member, member.ViaProxy("/team")} {
			var held struct{ Fence string }
			must(t, json.Unmarshal([]byte(n.As("root").Want("POST locks/fence?ttl=1h", "", 200, "").Body), &held))
			for _, request := range []string{
				"GET services/db", "PUT services/web/n1", "GET machines?prefix=/c/", "GET locks/a", "POST locks/b",
				"PUT fenced?key=f&fence=" + held.Fence, "GET queues/a", "POST queues/b", "POST queues/c/take",
				"PUT kv?key=-k", "DELETE kv?key=d", "GET kv?key=missing", "GET folder?prefix=/config/",
			} {
				var denial kvstore.ErrorBody
				must(t, json.Unmarshal([]byte(n.As("ann").Want(request, "", 403, "").Body), &denial))
				if denial.Error != "etcdserver: permission denied" || len(denial.Grants) == 0 {
					t.Fatalf("%s: %+v", request, denial)
				}
				for _, command := range denial.Grants {
					arguments := strings.Fields(strings.Replace(command, "kvorum --user root", "", 1))
					p := member.Start("", append([]string{arguments[0], "--user=root:pw"}, arguments[1:]...)...)
					if p.ExitCode() != 0 {
						t.Fatalf("%s: %s", command, p.Output())
					}
				}
				wait.For(t, fmt.Sprint(request, " to succeed after ", denial.Grants), func() bool {
					status := n.As("ann").Send(request, "").Status
					return status/100 == 2 || status == 404
				})
			}
			// The only grant for a list would expose the queues of other teams.
			if r := n.As("ann").Send("GET queues", ""); strings.Contains(r.Body, "grant") || r.Status != 200 && r.Status != 403 {
				t.Errorf("GET queues: %d %s", r.Status, r.Body)
			}
		}
	})
}
