package members

import (
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// withStaleMember runs a test with a cut-off member, which has /a/k at revision 2 and has missed its next change.
func withStaleMember(t *testing.T, test func(t *testing.T, stale, current *cluster.Member)) {
	cluster.Virtual(t, cluster.Options{Members: 3}, func(t *testing.T, c *cluster.Cluster) {
		leader := c.Leader()
		writer, stale := leader.User().Etcd(), c.Others(leader)[0]
		_, err := writer.Put(within(t), "/a/k", "good")
		must(t, err)
		time.Sleep(5 * time.Second)
		defer stale.CutOff()()
		_, err = writer.Put(within(t), "/a/k", "bad")
		must(t, err)
		time.Sleep(10 * time.Second)
		test(t, stale, leader)
	})
}

// input serves as a transaction or a password.
const input = `value("/a/k") = "good"` + "\n\n\n\n"

// Every command fails at a cut-off member, unless it is in one of these lists.
var (
	warningCommands = []string{
		"history /a/k", "events", "diff /a/ --from 1", "release list", "lease list", "top",
		"snapshot save s.db", "backup now backups",
	}
	exemptCommands = slices.Concat(
		[]string{"version", "options", "completion", "hashkv", "snapshot status", "snapshot restore"}, // use no server
		[]string{"backup list", "backup verify", "backup download"},                                   // read the backup destination
		[]string{"move-leader"}, // rejects an endpoint that does not lead
		[]string{"status", "endpoint status", "endpoint hashkv", "defrag", "support-bundle", "cert list"}, // concern members
		[]string{"bench", "check"}, // count their errors
		[]string{"watch", "lock", "elect", "register", "work", "make-mirror", "lease keep-alive"}, // wait for the outage to end
	)
)

// failingCommands has the arguments of the other commands, if they need any.
var failingCommands = []string{
	"put /a/k good", "get /a/k", "del /a/none", "compaction 1", "mk /d/k v", "rm /d/k",
	"lease grant 9", "lease revoke 1", "lease timetolive 1",
	"restore-prefix /a/ --at 2", "restore-prefix /a/ --at 2 --dry-run", "diff /a/ --from 2 --exit-code",
	"apply a.yaml /a/", "export /a/", "cp /a/ /b/", "mv /a/ /b/", "sync /a/ out --once",
	"release list /a/", "release show /a/ 1", "release rollback /a/ 1 --yes", "release abort /a/", "release approve /a/",
	"drain web/a", "enqueue q job", "queues show q", "queues claims q", "queues dead q", "queues cat q 1",
	"queues waiting q", "queues delayed q", "queues cancel q 1",
	"queues retry q", "queues discard q all", "queues delete q", "quota set /a/ --keys 9", "quota delete /a/",
	"member add m3 --peer-urls http://127.87.1.9:380", "member promote 1", "member remove m9 --if-exists",
	"member update 1 --peer-urls http://127.87.1.9:380", "downgrade validate 3.6", "downgrade enable 3.6",
	"user add u:p", "user delete u", "user get u", "user grant-role u r", "user revoke-role u r", "user suspend u",
	"user resume u", "user passwd u --interactive=false", "role add r", "role delete r", "role get r",
	"role grant-permission r read /a/k", "role revoke-permission r /a/k", "auth can u read /a/k", "cert revoke AB",
	"release diff /a/ 1 2", "release stages /a/", "release stages /a/ 1", "events /a/",
}

func TestCutOffMember_CommandsFailOrWarn(t *testing.T) {
	testenv.Full(t)
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("a.yaml", []byte("k: good\n"), 0o600))
	lines := slices.Concat(warningCommands, failingCommands)
	var addMissing func(*cobra.Command)
	addMissing = func(cmd *cobra.Command) {
		name := strings.TrimPrefix(cmd.CommandPath(), "kvorum ")
		if slices.Contains(exemptCommands, name) {
			return
		}
		listed := slices.ContainsFunc(lines, func(line string) bool { return strings.HasPrefix(line+" ", name+" ") })
		if !cmd.HasSubCommands() && !listed {
			lines = append(lines, name)
		}
		for _, sub := range cmd.Commands() {
			addMissing(sub)
		}
	}
	addMissing(clientcmd.New("kvorum"))

	withStaleMember(t, func(t *testing.T, stale, current *cluster.Member) {
		for _, line := range warningCommands {
			if code, _, stderr := current.User().WithInput(input).Try(line); code != 0 || strings.Contains(stderr, "quorum") {
				t.Errorf("%s, with a quorum: exit code %d: %s", line, code, stderr)
			}
		}
		for _, line := range lines {
			code, stdout, stderr := stale.User().WithInput(input).Try(line)
			switch warns := slices.Contains(warningCommands, line); {
			case exit.Code(code) == exit.BadArgs:
				t.Errorf("%s needs other arguments: %s", line, stderr)
			case warns != (code == 0), warns && !strings.Contains(stderr, "quorum"):
				t.Errorf("%s: exit code %d, output %q, errors %q", line, code, stdout, stderr)
			}
		}
	})
}

func TestCutOffMember_RoutesFailOrAreMarked(t *testing.T) {
	text, err := os.ReadFile("../../docs/openapi.yaml")
	must(t, err)
	type parameter struct {
		Name, In string
		Required bool
	}
	var description struct {
		Paths map[string]struct {
			Get *struct {
				Parameters  []parameter
				Consistency route.Consistency `yaml:"x-consistency"`
			}
		}
	}
	must(t, yaml.Unmarshal(text, &description))
	aboutTheMember := regexp.MustCompile(`/(cluster|findings|member|session|openapi.yaml)$`)
	wildcard := regexp.MustCompile(`\{.*?\}`)

	withStaleMember(t, func(t *testing.T, stale, current *cluster.Member) {
		get := func(u cluster.User, path string) (status int, marked bool) {
			r := u.Send("GET /api/v1"+strings.TrimPrefix(path, "/api/v1"), "")
			if r.Status == 0 {
				t.Fatal(r.Body)
			}
			return r.Status, r.Header.Get(apiclient.StaleHeader) != ""
		}
		served := 0
		for path, methods := range description.Paths {
			if methods.Get == nil {
				continue
			}
			described, exempt := methods.Get.Consistency, aboutTheMember.MatchString(path)
			if exempt != (described == route.Diagnostic) {
				t.Errorf("%s is described as %s", path, described)
			}
			if exempt {
				continue
			}
			path = wildcard.ReplaceAllString(path, "1") + "?"
			for _, p := range methods.Get.Parameters {
				if p.Required && p.In == "query" && p.Name == "prefix" {
					path += "prefix=/a/&"
				} else if p.Required && p.In == "query" {
					path += p.Name + "=1&"
				}
			}
			if _, marked := get(current.User(), path); marked {
				t.Errorf("%s is marked as stale at the leader", path)
			}
			status, marked := get(stale.User(), path)
			// A cached route fails too if the member has no copy yet.
			if fails := status >= http.StatusInternalServerError; described != route.Cached && fails != (described == route.Linearizable) {
				t.Errorf("%s is described as %s, but has status %d without a quorum", path, described, status)
			}
			if slices.ContainsFunc(methods.Get.Parameters, func(p parameter) bool { return p.Name == apiclient.CurrentHeader }) {
				status, marked = get(stale.User().With(apiclient.CurrentHeader, "false"), path)
			}
			if marked && status == http.StatusOK {
				served++
			} else if !marked && status < http.StatusInternalServerError {
				t.Errorf("%s has status %d, and is not marked as stale", path, status)
			}
		}
		stale.User().Want("GET keys?prefix=/a/", "", http.StatusServiceUnavailable, "Kvorum-Current: false")
		if served < 10 {
			t.Errorf("only %d routes work without a quorum", served)
		}
	})
}
