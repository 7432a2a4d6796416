//go:build process

package docs

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// taskCommands perform the tasks in the table of permissions in docs/reference/users.md. $N differs from user to user.
var taskCommands = map[string][]string{
	"read, watch, export or sync keys": {
		"kvorum get /config/port", "kvorum export /config/", "kvorum sync /config/ files$N --once",
		`curl -fu $KVORUM_USER "$API/folder?prefix=/config/&since=1&wait=60s"`,
	},
	"write, apply or restore keys": {
		"kvorum put /config/port $N", `echo "a: $N" | kvorum apply - /config/`, "kvorum restore-prefix /config/ --at 2",
	},
	"report a sync": {`kvorum sync /config/ files$N --report --machine m$N >log$N 2>&1 &
		trap 'kill $!; wait' EXIT
		until kvorum machines | grep "m$N .*current"; do ! grep -i permission log$N || exit; done`},
	"list machines":       {"until kvorum machines >list || exit; ! grep behind list; do :; done; grep current list"},
	"apply with `--wait`": {`echo "a: $N" | kvorum apply - /config/ --wait`},
	"record or roll back a [release](../guides/configuration.md)": {
		`echo "a: $N" | kvorum apply - /config/ --message why`, "kvorum release rollback /config/",
	},
	"register or drain an instance": {
		"curl -fu $KVORUM_USER -XPUT $API/services/web/n2 -d addr=10.0.0.2:80", "kvorum drain web/n2",
	},
	"find instances": {"kvorum services web | grep n1"},
	"find all services, as the role `dns` does": {"kvorum services >list && grep web list && grep kvorum-sync list"},
	"take a lock, or campaign":                  {"kvorum lock report -- true", "kvorum elect report me -- true"},
	"enqueue, work or retry": {
		"kvorum enqueue mail a --attempts 1", "kvorum work mail --drain -- false", "kvorum queues retry mail",
	},
	"inspect a queue": {"kvorum queues show mail", "kvorum queues dead mail"},
	"see usage, hashes, settings and logs, which contain key names": {
		"kvorum top --once", "kvorum endpoint hashkv", "curl -fu $KVORUM_USER $API/member",
	},
	"compact, defragment, transfer leadership, disarm alarms": {"kvorum compaction 2", "kvorum defrag"},
	"save snapshots and backups, which contain all keys":      {"kvorum snapshot save $N.db", "mkdir backups$N && kvorum backup now backups$N"},
	"manage users, quotas and members": {
		"kvorum user add new$N --no-password", "kvorum quota set /shop/ --keys 10", "kvorum member remove 1 2>&1 | grep 'not found'",
	},
}

var (
	permissionRow = regexp.MustCompile("(?m)^\\| (.*) \\| ((?:role )?`.*`) \\|$")
	permission    = regexp.MustCompile("(role )?`([^`]*)`")
)

// TestPermissions checks that each row of the table permits its task, and that no permission in it can be omitted.
func TestPermissions(t *testing.T) {
	testenv.Full(t)
	section, _ := cutSection(t, read(t, "../../docs/reference/users.md"), "Permissions")
	rows := permissionRow.FindAllStringSubmatch(section, -1)
	if len(rows) != len(taskCommands) {
		t.Fatalf("the table has %d rows, and the test %d", len(rows), len(taskCommands))
	}

	r := newSecuredReader(t)
	r.env = append(r.env, "API="+r.server.ClientURL()+"/api/v1")
	r.run(t, "kvorum put /config/port 1 && curl -fu root:secret -XPUT $API/services/web/n1 -d addr=10.0.0.1:80 -d ttl=3600")
	r.start(t, r.env, "kvorum sync /config/ synced --report --machine app")
	r.expect(t, r.env, step{command: "kvorum machines", prints: "current"}, true)

	users := 0
	for _, row := range rows {
		task, needs := row[1], permission.FindAllStringSubmatch(row[2], -1)
		if taskCommands[task] == nil {
			t.Errorf("no command performs the task %q", task)
		}
		for omitted := len(needs); omitted >= 0; omitted-- { // the first user has all permissions
			users++
			env := r.addUser(t, users, slices.Delete(slices.Clone(needs), omitted, min(omitted+1, len(needs))))
			for _, command := range taskCommands[task] {
				_, err := r.try(t.Context(), env, command)
				if omitted == len(needs) && err != nil {
					t.Errorf("%s: %v", task, err)
				}
				if omitted < len(needs) && err == nil {
					t.Errorf("%s: %s succeeds without %s", task, command, needs[omitted][0])
				}
			}
		}
	}
}

// addUser adds a user with the given matches of permission, and returns the environment of its shell.
func (r *reader) addUser(t *testing.T, n int, permissions [][]string) []string {
	t.Helper()
	name := fmt.Sprint("user", n)
	script := "kvorum role add NAME && kvorum user add NAME && kvorum user grant-role NAME NAME"
	for _, p := range permissions {
		if p[1] != "" {
			script += " && kvorum user grant-role NAME " + p[2]
		} else {
			script += " && kvorum role grant-permission NAME " + p[2]
		}
	}
	r.run(t, strings.ReplaceAll(script, "NAME", name))
	return append(slices.Clone(r.clientEnv), fmt.Sprint("N=", n), "KVORUM_USER="+name+":secret",
		"KVORUM_ENDPOINTS="+r.server.ClientURL(), "API="+r.server.ClientURL()+"/api/v1")
}
