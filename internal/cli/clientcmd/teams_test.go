package clientcmd

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// expect runs a command line, and checks its exit code and a part of its output.
func (c securedCluster) expect(user, line string, code int, text string) {
	c.t.Helper()
	got, stdout, stderr := c.run(c.t.Context(), user, line)
	if got != code || !strings.Contains(stdout+stderr, text) {
		c.t.Errorf("%s: exit code %d, want %d and %q:\n%s%s", line, got, code, text, stdout, stderr)
	}
}

func TestTeam_IsSelectedByNamePrefix(t *testing.T) {
	const names = "--prefix --service shop- --queue shop- --lock shop-"
	const denied, invalid = int(exit.Permission), int(exit.BadArgs)
	c := startSecured(t)
	c.addUser("ann", "readwrite "+names)
	for _, line := range []string{"enqueue TEAM-mail x", "lock TEAM-cron true", "register TEAM-web 10.0.0.1:80 --no-check -- true"} {
		c.must("ann", strings.Replace(line, "TEAM", "shop", 1))
		c.expect("ann", strings.Replace(line, "TEAM", "shopping", 1), denied, "")
	}
	c.expect("root", "auth can ann write /kvorum/locks/shop-cron/1", 0, "yes")
	c.must("root", "role revoke-permission ann "+names)
	if left := c.must("root", "role get ann"); strings.Contains(left, "shop") {
		t.Errorf("after the revocation: %s", left)
	}

	c.expect("root", "role grant-permission ann read --lock shop-*", 0, "use --lock shop- --prefix")
	c.expect("root", "role grant-permission ann read --service shop-*", invalid, "use --service shop- --prefix")
	c.expect("root", "role grant-permission ann read --lock= --prefix", invalid, "--lock is empty")

	c.expect("root", "quota set --lock cron --keys 5", 0, "/kvorum/locks/cron/ ")
	c.expect("root", "quota set --lock shop- --prefix --keys 5", 0, "/kvorum/locks/shop- ")
	c.expect("root", "quota set --for-user ann --prefix --leases 5", invalid, "cannot be combined")
	c.must("root", "quota delete --lock cron")
	c.must("root", "quota delete --lock shop- --prefix")
	c.expect("root", "quota list", 0, "No quotas")
}
