//go:build process && unix

package services

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// The TTL is so long that only the watches of the processes can make this test pass.
func TestRegister_SecondProcessWithTheSameIDWaits(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{DNS: true}).User()
	register := func(addr string) *cluster.Command {
		return n.Start("register", "web", addr, "--id=clone", "--no-check", "--ttl=1h")
	}
	const waits = "another process uses the same ID (10.0.0.1:80"
	first := register("10.0.0.1:80")
	first.Prints("passing at")
	second := register("10.0.0.2:80")
	second.Prints(waits)
	first.Prints("replaced the registration of another process with this ID (10.0.0.2:80")
	resolves(n, "web", "NOERROR 10.0.0.1")

	first.Signal(syscall.SIGTERM)
	first.ExitCode()
	resolves(n, "web", "NOERROR 10.0.0.2")

	second.Signal(syscall.SIGKILL)
	second.ExitCode()
	register("10.0.0.3:80")
	resolves(n, "web", "NOERROR 10.0.0.3")
}

func TestGrants_InHintsWork(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	for _, name := range []string{"a", "b", "c"} {
		n.Want("PUT services/"+name+"/n1", "addr=10.0.0.1:80&ttl=600", 200, "")
	}
	for _, args := range []string{
		"user add root:pw", "user add ann:pw", "role add team", "user grant-role ann team", "auth enable",
	} {
		n.Run(args)
	}
	dir := t.TempDir()
	n.Run("role grant-permission team read /c/ --prefix --user=root:pw")
	n.Run("put /c/key value --user=root:pw")
	asAnn := func(command string) *cluster.Command {
		return n.Start("", append([]string{strings.Fields(command)[0], "--user=ann:pw"},
			strings.Fields(command)[1:]...)...)
	}
	grant := regexp.MustCompile(`grant-permission (?:ROLE|team) ([^"\n]*)`)
	for _, command := range []string{
		"services a", "drain b/n1", "register d --also=/lb/{id}=x --id=n1 -- sleep 1",
		"sync /c/ --once --template=" + writeFile(t, dir, "t", `{{service "c"}}`) + ":" + dir + "/out",
	} {
		denied := asAnn(strings.Replace(command, "sleep 1", "sleep 600", 1))
		denied.ExitCode()
		hints := grant.FindAllStringSubmatch(denied.Output(), -1)
		for _, hint := range hints {
			n.Run("role grant-permission team " + hint[1] + " --user=root:pw")
		}
		if p := asAnn(command); len(hints) == 0 || p.ExitCode() != 0 || strings.Contains(p.Output(), "denied") {
			t.Errorf("%s fails after the grants %q", command, hints)
		}
	}

	const subjects = " --service web --queue mail --lock cron --user=root:pw"
	requests := map[string]string{"PUT services/web/n1": "", "POST queues/mail": "job", "POST locks/cron": "owner=ann"}
	n.Run("role grant-permission team readwrite" + subjects)
	for request, body := range requests {
		if r := n.As("ann").Send(request, body); r.Status/100 != 2 {
			t.Errorf("%s: %v", request, r)
		}
	}
	n.As("ann").Want("GET locks/cron", "", 200, `"owner":"ann"`)
	n.As("ann").Want("PUT services/web-2/n1", "", 403, "")
	n.Run("role revoke-permission team" + subjects)
	for request, body := range requests {
		n.As("ann").Want(request, body, 403, "")
	}
	for args, want := range map[string]string{
		"revoke-permission team --lock cron": "not granted", "grant-permission team read /a --queue q": "combined",
		"grant-permission team read --service Web": "not valid",
	} {
		p := n.Start("role " + args + " --user=root:pw")
		if p.ExitCode() == 0 || !strings.Contains(p.Output(), want) {
			t.Errorf("role %s: want an error with %q", args, want)
		}
	}
}
