package dev

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/kvorum/kvorum/internal/devcluster"
)

const commands = `
  kill N      kill a member immediately, as a crash would
  stop N      shut a member down: it transfers leadership first
  start N     start a member again, with its existing data
  restart N   stop, then start
  status      show all members
  quit        stop all members, like Ctrl-C

  N is the number of a member, or "leader".

`

func (c *console) help() { fmt.Fprint(c.Out, commands) }

func (c *console) banner(statuses []devcluster.Status) {
	kept := "kept"
	if c.temporary {
		kept = "removed on exit; --data-dir DIR keeps them"
	}
	count := "1 member is"
	if c.Nodes > 1 {
		count = fmt.Sprintf("%d members are", c.Nodes)
	}
	fmt.Fprintf(c.Out, "\n%s ready. Data and logs: %s (%s)\n\n", count, c.DataDir, kept)
	c.status(statuses)
	fmt.Fprintf(c.Out, "\nThe web console: %s/ui/\n", c.cluster.Members[0].URL)
	var endpoints []string
	for _, m := range c.cluster.Members {
		endpoints = append(endpoints, strings.TrimPrefix(m.URL, "http://"))
	}
	fmt.Fprintf(c.Out, `
Try, in another terminal:

  export ETCDCTL_ENDPOINTS=%[1]s
  %[2]s put greeting hello
  %[2]s get greeting
  %[2]s status

  etcdctl get greeting                    # etcd's own client, if installed
  curl %[3]s/health
  curl %[3]s/v3/kv/range -d '{"key":"Z3JlZXRpbmc="}'    # "greeting" in base64

`, strings.Join(endpoints, ","), c.Program, c.cluster.Members[0].URL)
	if c.Commands != nil {
		if c.Nodes > 1 {
			fmt.Fprintln(c.Out, `Type "kill leader" to see another member take over, or "help" for all commands.`)
		} else {
			fmt.Fprintln(c.Out, `Type "help" for the commands.`)
		}
	}
	fmt.Fprint(c.Out, "Ctrl-C stops everything.\n\n")
}

// status shows each member in a line.
func (c *console) status(statuses []devcluster.Status) {
	for i, m := range c.cluster.Members {
		s := statuses[i]
		state := "follower"
		switch {
		case c.ended[i] != "":
			state = c.ended[i]
		case needsLogin(s):
			state = "running"
		case s.Err != nil:
			state = "starting"
		case s.Leader == s.Header.MemberId:
			state = "leader"
		case s.Leader == 0:
			state = "no leader"
		}
		if c.ended[i] == "" && s.Err == nil {
			state = fmt.Sprintf("%-9s  revision %d, %s", state, s.Header.Revision, humanize.IBytes(uint64(s.DbSize)))
		}
		fmt.Fprintf(c.Out, "  %s  %-23s  %s\n", m.Name, m.URL, state)
	}
}
