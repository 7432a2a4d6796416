//go:build process

package services

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// The TTL is so long that only the watches of the processes can make this test pass.
func TestRegister_SecondProcessWithTheSameIDWaits(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	register := func(addr string) *program {
		return n.start("register", "web", addr, "--id=clone", "--no-check", "--ttl=1h")
	}
	const waits = "another process uses the same ID (10.0.0.1:80"
	first := register("10.0.0.1:80")
	first.prints("passing at")
	second := register("10.0.0.2:80")
	second.prints(waits)
	first.prints("replaced the registration of another process with this ID (10.0.0.2:80")
	n.resolves("web", "NOERROR 10.0.0.1")

	first.signal(syscall.SIGTERM)
	first.exit()
	n.resolves("web", "NOERROR 10.0.0.2")

	second.signal(syscall.SIGKILL)
	second.exit()
	register("10.0.0.3:80")
	n.resolves("web", "NOERROR 10.0.0.3")
}

func TestGrants_InHintsWork(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	_, n := startMember(t)
	for _, name := range []string{"a", "b", "c"} {
		n.want("PUT services/"+name+"/n1", "addr=10.0.0.1:80&ttl=600", 200, "")
	}
	for _, args := range []string{
		"user add root:pw", "user add ann:pw", "role add team", "user grant-role ann team", "auth enable",
	} {
		n.run(args)
	}
	dir := t.TempDir()
	n.run("role grant-permission team read /c/ --prefix --user=root:pw")
	n.run("put /c/key value --user=root:pw")
	asAnn := func(command string) *program {
		return n.start(append([]string{strings.Fields(command)[0], "--user=ann:pw", "--command-timeout=1m"},
			strings.Fields(command)[1:]...)...)
	}
	grant := regexp.MustCompile(`grant-permission (?:ROLE|team) ([^"\n]*)`)
	for _, command := range []string{
		"services a", "drain b/n1", "register d --also=/lb/{id}=x --id=n1 -- sleep 1",
		"sync /c/ --once --template=" + writeFile(t, dir, "t", `{{service "c"}}`) + ":" + dir + "/out",
	} {
		denied := asAnn(strings.Replace(command, "sleep 1", "sleep 600", 1))
		denied.exit()
		hints := grant.FindAllStringSubmatch(denied.text(), -1)
		for _, hint := range hints {
			n.run("role grant-permission team " + hint[1] + " --user=root:pw")
		}
		if p := asAnn(command); len(hints) == 0 || p.exit() != 0 || strings.Contains(p.text(), "denied") {
			t.Errorf("%s fails after the grants %q", command, hints)
		}
	}

	const subjects = " --service web --queue mail --lock cron --user=root:pw"
	requests := map[string]string{"PUT services/web/n1": "", "POST queues/mail": "job", "POST locks/cron": "owner=ann"}
	n.run("role grant-permission team readwrite" + subjects)
	for request, body := range requests {
		if r := n.as("ann").send(request, body); r.Status/100 != 2 {
			t.Errorf("%s: %v", request, r)
		}
	}
	n.as("ann").want("GET locks/cron", "", 200, `"owner":"ann"`)
	n.as("ann").want("PUT services/web-2/n1", "", 403, "")
	n.run("role revoke-permission team" + subjects)
	for request, body := range requests {
		n.as("ann").want(request, body, 403, "")
	}
	for args, want := range map[string]string{
		"revoke-permission team --lock cron": "not granted", "grant-permission team read /a --queue q": "combined",
		"grant-permission team read --service Web": "not valid",
	} {
		p := n.start(strings.Fields("role " + args + " --user=root:pw --command-timeout=1m")...)
		if p.exit() == 0 || !strings.Contains(p.text(), want) {
			t.Errorf("role %s: want an error with %q", args, want)
		}
	}
}
