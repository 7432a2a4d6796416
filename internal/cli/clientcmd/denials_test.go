package clientcmd

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// A securedCluster has authentication, and runs commands in this process.
type securedCluster struct {
	t        *testing.T
	endpoint string
}

// startSecured starts a cluster, and runs some command lines before it enables authentication.
func startSecured(t *testing.T, lines ...string) securedCluster {
	c := securedCluster{t, kvorumtest.Start(t, 1, "--bcrypt-cost=4").Endpoints()[0]}
	for _, line := range append(lines, "user add root:pw", "auth enable") {
		c.must("", line)
	}
	return c
}

// run runs a command line as a user. Two single quotes are an empty argument.
func (c securedCluster) run(ctx context.Context, user, line string) (code int, stdout, stderr string) {
	args := []string{"--endpoints=" + c.endpoint, "--dial-timeout=1m"}
	if user != "" {
		args = append(args, "--user="+user+":pw")
	}
	line, stdin, _ := strings.Cut(line, " < ")
	for word := range strings.FieldsSeq(line) {
		args = append(args, strings.Trim(word, "'"))
	}
	var out, errs bytes.Buffer
	root := New("kvorum")
	root.SetArgs(args)
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&out)
	root.SetErr(&errs)
	return Run(ctx, root), out.String(), errs.String()
}

func (c securedCluster) must(user, line string) (stdout string) {
	c.t.Helper()
	code, stdout, stderr := c.run(c.t.Context(), user, line)
	if code != 0 {
		c.t.Fatalf("%s: exit code %d: %s", line, code, stderr)
	}
	return stdout
}

// addUser adds a user with a role of the same name, which has some permissions.
func (c securedCluster) addUser(name string, permissions ...string) {
	c.t.Helper()
	c.must("root", "user add "+name+":pw")
	c.must("root", "role add "+name)
	c.must("root", "user grant-role "+name+" "+name)
	for _, p := range permissions {
		c.must("root", "role grant-permission "+name+" "+p)
	}
}

// addInstance registers SERVICE/ID.
func (c securedCluster) addInstance(name string) {
	c.t.Helper()
	request, err := http.NewRequest(http.MethodPut, c.endpoint+"/api/v1/services/"+name+"?addr=10.0.0.2:80&ttl=600", nil)
	if err != nil {
		c.t.Fatal(err)
	}
	request.SetBasicAuth("root", "pw")
	response, err := http.DefaultClient.Do(request)
	if err != nil || response.Body.Close() != nil || response.StatusCode != http.StatusOK {
		c.t.Fatalf("registering %s: %v, %v", name, response, err)
	}
}

var printedGrant = regexp.MustCompile(`(?m)^  kvorum (?:--endpoints \S+ )?--user root (.*)$`)

// grant runs the grants in a message for the role of a user, and returns their number.
func (c securedCluster) grant(user, message string) int {
	c.t.Helper()
	grants := printedGrant.FindAllStringSubmatch(message, -1)
	for _, g := range grants {
		c.must("root", strings.Replace(g[1], "ROLE", user, 1))
	}
	return len(grants)
}

// Each command is denied for a new user, and succeeds after the grants that it has printed.
func TestDenials_NameGrantsThatWork(t *testing.T) {
	testenv.Full(t)
	c := startSecured(t, "put /c/a 1", "put /c/sub/b 2", "put /gone/a 1", "put /moved/a 1", "put /one 1", "enqueue mail x")
	c.addInstance("web/n2")
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "in.yaml"), []byte("a: 1\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for i, line := range []string{
		"get /c/a", "get /c/ --prefix", "get /a /d", "get /c --from-key", "get '' --prefix", "get /c/a --at=2",
		"put /p 1", "put -- -dash 1", "del /d/ --prefix", "txn < ver(\"/x\") = \"0\"\n\nput /y 1\nget /y\n\nget /z\n\n",
		"history /c/a", "diff /c/ /gone/",
		"ls /c/", "ls /one", "tree /c", "ls", "mk /m/file 1", "mk /m/dir/", "mk --in-order /m/q 1", "rm /one", "rm -r /gone",
		"export /c/", "apply DIR/in.yaml /applied/", "apply DIR/in.yaml /applied/ --dry-run",
		"cp /c/ /copy/", "cp /c/a /copied", "cp /c/ /far/ --dest=ENDPOINT --dest-user=USER:pw", "mv /moved/ /there/",
		"apply DIR/in.yaml /r/ -m why", "release list /r/", "release show /r/", "release diff /r/", "release rollback /r/ 1",
		"release stages /r/", "release stages /r/ none",
		"sync /c/ DIR/out --once", "machines /c/",
		"register web 10.0.0.1:80 --id=n1 --no-check --also=/lb/{id}=x -- true", "register web :80 --id=n3 -- true",
		"drain web/n2", "services web",
		"lock cron true", "elect primary me -- true", "locks cron",
		"enqueue mail y", "queues show mail", "queues retry mail", "work mail --drain -- true",
		"bench put --total=1 --keys=1 --clients=1",
		"top", "endpoint hashkv", "snapshot save DIR/snapshot", "backup now DIR/backups", "defrag", "compaction 2",
	} {
		user := fmt.Sprint("u", i)
		c.addUser(user)
		line = strings.NewReplacer("DIR", dir, "ENDPOINT", c.endpoint, "USER", user).Replace(line)
		code, _, stderr := c.run(t.Context(), user, line)
		if code != int(exit.Permission) || c.grant(user, stderr) == 0 {
			t.Errorf("%s: exit code %d, want a denial with a grant: %s", line, code, stderr)
			continue
		}
		if code, _, again := c.run(t.Context(), user, line); code != 0 {
			t.Errorf("%s: exit code %d: %safter the grants in: %s", line, code, again, stderr)
		}
	}
}

func TestDenials_NeverAdviseToMakeAUserRoot(t *testing.T) {
	c := startSecured(t)
	c.addUser("ann")
	for _, line := range []string{
		"user list", "quota set /c/ --keys=100", "auth rotate --grace=0", "user passwd root --interactive=false < pw",
	} {
		code, _, stderr := c.run(t.Context(), "ann", line)
		if code != int(exit.Permission) || printedGrant.MatchString(stderr) || !strings.Contains(stderr, "with --user root") {
			t.Errorf("%s: exit code %d, want a denial without a grant: %s", line, code, stderr)
		}
		c.must("root", line)
	}
}

func TestDenials_OfLeasesNeverAdviseToGrantTheStore(t *testing.T) {
	c := startSecured(t)
	c.addUser("ann", "readwrite /mine/ --prefix")
	lease := strings.Fields(c.must("root", "lease grant 600"))[1]
	c.must("root", "put /theirs 1 --lease="+lease)
	denied := func(line, advice string) {
		t.Helper()
		code, _, stderr := c.run(t.Context(), "ann", line)
		if code != int(exit.Permission) || printedGrant.MatchString(stderr) || !strings.Contains(stderr, advice) {
			t.Errorf("%s: exit code %d, want a denial with %q and no grant: %s", line, code, advice, stderr)
		}
	}
	denied("lease list", "get --prefix PREFIX -w fields --hex")
	own := strings.Fields(c.must("ann", "lease grant 600"))[1]
	c.must("ann", "put /mine/a 1 --lease="+own)
	if out := c.must("ann", "get --prefix /mine/ -w fields --hex"); !strings.Contains(out, own) {
		t.Errorf("the advised command does not show the lease %s: %s", own, out)
	}

	lines := []string{"lease timetolive --keys ", "lease keep-alive --once ", "put /mine/b 1 --lease=", "lease revoke "}
	for _, line := range lines {
		denied(line+lease, "lease timetolive --keys ID")
	}
	c.must("root", "role grant-permission ann readwrite /theirs")
	for _, line := range lines {
		c.must("ann", line+lease)
	}
}

func TestRestorePrefix_AcceptsAnOwnFolderWithoutItsSlash(t *testing.T) {
	c := startSecured(t, "put /app/a old", "put /app/a new", "put /apple kept")
	c.addUser("ann", "readwrite /app/ --prefix")
	c.must("ann", "restore-prefix /app --at=2")
	if got := c.must("root", "get /app --prefix --print-value-only"); got != "old\nkept\n" {
		t.Errorf("the values are %q", got)
	}
}

// "read" on the keys of a permission "readwrite" would replace it.
func TestDenials_NameOnlyWhatIsMissing(t *testing.T) {
	c := startSecured(t, "put /mine/a 1", "put /seen/a 1", "put /seen/a 2")
	c.addUser("ann", "readwrite /mine/ --prefix", "write /drop", "read /seen/ --prefix")
	for line, want := range map[string]string{
		"cp /mine/ /theirs/":           "ann readwrite /theirs/ --prefix",
		"restore-prefix /seen/ --at=3": "ann readwrite /seen/ --prefix",
		"restore-prefix /not/ --at=3":  "ann readwrite /not/ --prefix",
		"get /drop":                    "ann readwrite /drop",
		"watch /theirs/ --prefix":      "ann read /theirs/ --prefix",
		"apply - /mine/ --wait < b: 1": "ann read --reports /mine/",
	} {
		code, _, stderr := c.run(t.Context(), "ann", line)
		grants := printedGrant.FindAllStringSubmatch(stderr, -1)
		if code != int(exit.Permission) || len(grants) != 1 || grants[0][1] != "role grant-permission "+want {
			t.Errorf("%s: exit code %d, want only the grant %q: %s", line, code, want, stderr)
		}
	}
}

func TestLists_ShowWhatTheUserMayRead(t *testing.T) {
	c := startSecured(t, "put /mine/a 1", "put /mine/sub/b 2", "put /shared/mine 3", "put /shared/theirs 4", "put /theirs/a 5",
		"enqueue mine x", "enqueue theirs x")
	for _, name := range []string{"mine", "theirs"} {
		c.addInstance(name + "/n1")
		lease := strings.Fields(c.must("root", "lease grant 600"))[1]
		c.must("root", fmt.Sprintf("put %s/%s '' --lease=%s", name, strings.TrimLeft(lease, "0"), lease))
	}
	c.addUser("ann", "read /mine/ --prefix", "read /shared/mine", "read --queue mine --service mine --lock mine")

	for line, want := range map[string]string{
		"ls /mine/":             "^/mine/a\n/mine/sub/\n$",
		"ls /mine":              "^/mine/a\n/mine/sub/\n$",
		"ls":                    "^/kvorum/\n/mine/\n/shared/\n$",
		"ls -r":                 "\n/mine/\n/mine/a\n/mine/sub/\n/mine/sub/b\n/shared/\n/shared/mine\n$",
		"tree /shared --values": `mine = "3"`,
		"ls /shared -w json":    `"key":"/shared/mine","value":"3"`,
		"queues":                "\nmine +1 ",
		"services":              "\nmine ",
		"locks":                 "\nmine ",
	} {
		var stdout string
		wait.For(t, line+" to print "+want, func() bool { // the catalog of services follows the store
			_, stdout, _ = c.run(t.Context(), "ann", line)
			return regexp.MustCompile(want).MatchString(stdout)
		})
		if strings.Contains(stdout, "theirs") {
			t.Errorf("%s shows what the user may not read:\n%s", line, stdout)
		}
	}

	for _, line := range []string{"queues", "services", "ls"} {
		code, _, stderr := c.run(t.Context(), "ann", line)
		if code != 0 || !strings.Contains(stderr, "Only the ") || printedGrant.MatchString(stderr) {
			t.Errorf("%s: exit code %d, want a note without a grant for the items of others: %s", line, code, stderr)
		}
	}
	c.addUser("bob", "read /empty/ --prefix")
	if list := c.must("bob", "ls"); list != "" {
		t.Errorf("a user whose folder has no keys yet sees %q", list)
	}
	c.must("root", "role grant-permission ann read '' --prefix --all-keys")
	for _, line := range []string{"queues", "services", "ls"} {
		if list := c.must("ann", line); !strings.Contains(list, "theirs") {
			t.Errorf("%s is not complete for a user that may read everything: %s", line, list)
		}
	}
}

func TestTables_EscapeText(t *testing.T) {
	const name = "ab\u202ecd"
	c := startSecured(t, "put /t/"+name+" "+name, "user add "+name+":pw")
	c.addInstance("web/n1")
	c.must("root", "drain web/n1 --reason="+name)
	c.must("root", "user grant-role "+name+" root")
	c.must(name, "put /t/k 1")
	c.must("root", "quota set --for-user="+name+" --leases=1")
	for _, line := range []string{
		"get /t/ --prefix -w table", "ls /t -l", "ls /t -w table", "tree /t", "user list -w table", "user get " + name + " -w table",
		"history /t/k", "history /t/k -w table", "quota list", "services web", "services web -w table",
	} {
		if out := c.must("root", line); strings.Contains(out, name) || !strings.Contains(out, `ab\u202ecd`) {
			t.Errorf("%s does not escape U+202E:\n%+q", line, out)
		}
	}
}
