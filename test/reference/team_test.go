//go:build process

package reference

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// A team has a user, a role and a prefix of the same name. The names of its services, queues and locks begin with it.
type team struct {
	name    string
	session session // copied by each of its clients
	timing  timing
	dns     string // address of the proxy's DNS server
}

func (t *team) prefix() string   { return "/" + t.name + "/" }
func (t *team) service() string  { return t.name + "-web" }
func (t *team) canary() string   { return t.name + "-canary" }
func (t *team) queue() string    { return t.name + "-jobs" }
func (t *team) lock() string     { return t.name + "-cron" }
func (t *team) election() string { return t.name + "-primary" }

// grants returns the arguments of "role grant-permission" that the features need.
func (t *team) grants() []string {
	return []string{
		"--prefix " + t.prefix(),
		"--service " + t.service(),
		"--service " + t.canary(),
		"--reports " + t.prefix(),
		"--releases " + t.prefix(),
		"--queue " + t.queue(),
		"--lock " + t.lock(),
		"--lock " + t.election(),
	}
}

// A client is a team's session in the subtest of one feature.
type client struct {
	*session
	team *team
	dir  string // for the feature's files
}

func (t *team) client(test *testing.T) *client {
	s := t.session
	s.t = test
	return &client{session: &s, team: t, dir: test.TempDir()}
}

// ttlFlag returns the flag --ttl with a unit such as "s", or nothing if the defaults apply.
func (c *client) ttlFlag(unit string) string {
	if c.team.timing.defaults {
		return ""
	}
	return fmt.Sprintf("--ttl=%.0f%s", c.team.timing.lease.Seconds(), unit)
}

func (c *client) file(name string) string { return filepath.Join(c.dir, name) }

// write creates a file in the client's directory, and returns its path.
func (c *client) write(name, content string) string {
	c.t.Helper()
	c.must(os.WriteFile(c.file(name), []byte(content), 0o600))
	return c.file(name)
}
