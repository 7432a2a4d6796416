// Package dev implements "kvorum dev", which runs a cluster in one process to try
// things out. The user can kill, stop and start its members from the keyboard.
//
// It is not for data that matter: when the process ends, all members end at once.
package dev

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/devcluster"
	"github.com/kvorum/kvorum/internal/monitoring/logging"
)

// Options describe a cluster. The zero value is one member on the usual port.
type Options struct {
	Nodes    int           // members, 1 to NodesMax; default 1
	Port     int           // client port of the first member; default DefaultPort
	DataDir  string        // default: a temporary directory, which Run removes
	Settings []string      // flags of "kvorum server" for each member
	Commands <-chan string // lines that the user types; default: none
	Out      io.Writer     // receives the messages for the user; default: io.Discard
	Program  string        // name of this program in examples; default "kvorum"
}

// Run runs a cluster until ctx ends, the user quits, or it cannot start.
func Run(ctx context.Context, o Options) (err error) {
	o.Nodes, o.Port = cmp.Or(o.Nodes, 1), cmp.Or(o.Port, DefaultPort)
	o.Program = cmp.Or(o.Program, "kvorum")
	if o.Out == nil {
		o.Out = io.Discard
	}
	if o.Nodes < 1 || o.Nodes > NodesMax {
		return fmt.Errorf("--nodes %d: a cluster has 1 to %d members here", o.Nodes, NodesMax)
	}
	all, err := addresses(o.Port, o.Nodes)
	if err != nil {
		return err
	}
	if err := checkFree(all); err != nil {
		return err
	}
	// Each member gets its own directory. The default one would need the home directory of a user other than root.
	settings, _, err := config.ParseEmbedded(o.Settings, map[string]string{"data-dir": "."})
	if err != nil {
		return err
	}

	temporary := o.DataDir == ""
	if temporary {
		if o.DataDir, err = os.MkdirTemp("", "kvorum-dev-"); err != nil {
			// Containers may have no directory for temporary files.
			var hereErr error
			if o.DataDir, hereErr = os.MkdirTemp(".", "kvorum-dev-"); hereErr != nil {
				return fmt.Errorf("the cluster needs a directory: name one with --data-dir: %w", errors.Join(err, hereErr))
			}
		}
		defer func() { err = errors.Join(err, os.RemoveAll(o.DataDir)) }()
	}
	if err := openDir(o.DataDir, shape{o.Nodes, o.Port}); err != nil {
		return err
	}
	logs := map[string]*slog.Logger{}
	for _, a := range all {
		f, err := os.OpenFile(logFile(o.DataDir, a.Name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		defer f.Close()
		logs[a.Name] = logging.NewTerminal(f, settings.Log.MinLevel())
	}

	c := &console{Options: o, temporary: temporary, leader: none}
	c.cluster = devcluster.New(o.DataDir, all, o.Settings, func(name string) *slog.Logger { return logs[name] })
	c.ended = make([]string, o.Nodes)
	c.ready = make([]bool, o.Nodes)
	err = c.cluster.Start()
	if err == nil {
		err = c.run(ctx)
	}
	return errors.Join(err, c.cluster.Stop())
}

func logFile(dir, member string) string { return filepath.Join(dir, member+".log") }

// console shows the user what happens in the cluster, and executes commands.
type console struct {
	Options
	temporary bool
	cluster   *devcluster.Cluster

	// By index of the member.
	ended []string // how it ended: "killed", "stopped" or "ended"; "" while it runs
	ready []bool   // whether the user knows that it serves clients

	started  bool // the banner was shown
	locked   bool // authentication is enabled, so members do not report their status
	noQuorum bool // whether the last report of a missing leader gave that as the cause
	leader   int  // index, or none
	term     uint64
	quit     bool
}

const none = -1

const (
	statusInterval = 200 * time.Millisecond
	statusTimeout  = time.Second
)

func (c *console) run(ctx context.Context) error {
	ticker := time.NewTicker(statusInterval)
	defer ticker.Stop()
	commands := c.Commands
	for !c.quit {
		select {
		case <-ctx.Done():
			c.quit = true
		case line, open := <-commands:
			if !open {
				commands = nil // the cluster keeps running
				continue
			}
			c.execute(ctx, line)
		case <-ticker.C:
			if err := c.observe(ctx); err != nil {
				return err
			}
		}
	}
	if c.started {
		c.say("stopping")
	}
	return nil
}

// execute executes a line that the user has typed.
func (c *console) execute(ctx context.Context, line string) {
	words := strings.Fields(line)
	if len(words) == 0 {
		return
	}
	switch verb := words[0]; verb {
	case "help", "?":
		c.help()
	case "status":
		c.status(c.statuses(ctx))
	case "quit", "exit":
		c.quit = true
	case "kill", "stop", "start", "restart":
		i, err := c.find(words[1:])
		if err == nil {
			err = c.change(i, verb)
		}
		if err != nil {
			c.say("%s: %v", verb, err)
		}
	default:
		c.say("unknown command %q; help lists the commands", verb)
	}
}

// change kills, stops, starts or restarts a member.
func (c *console) change(i int, verb string) error {
	m := c.cluster.Members[i]
	running := c.ended[i] == ""
	switch {
	case verb == "start" && running:
		return fmt.Errorf("%s is already running", m.Name)
	case (verb == "kill" || verb == "stop") && !running:
		return fmt.Errorf("%s is not running", m.Name)
	}
	if running {
		end, ended := m.Stop, "stopped"
		if verb == "kill" {
			end, ended = m.Kill, "killed"
		}
		if err := end(); err != nil {
			return err
		}
		c.ended[i], c.ready[i] = ended, false
		if verb != "restart" {
			c.say("%s was %s; \"start %d\" starts it again", m.Name, ended, i+1)
			return nil
		}
	}
	c.say("%s is starting", m.Name)
	if err := m.Start(); err != nil {
		return err
	}
	c.ended[i] = ""
	return nil
}

// find returns the member that the user means: by number, by name, or as the leader.
func (c *console) find(words []string) (int, error) {
	if len(words) != 1 {
		return none, fmt.Errorf("name a member: 1 to %d, or leader", c.Nodes)
	}
	if words[0] == "leader" {
		if c.leader == none {
			return none, errors.New("there is no leader now")
		}
		return c.leader, nil
	}
	n, err := strconv.Atoi(strings.TrimPrefix(words[0], "infra"))
	if err != nil || n < 1 || n > c.Nodes {
		return none, fmt.Errorf("there is no member %s: members are 1 to %d", words[0], c.Nodes)
	}
	return n - 1, nil
}

func (c *console) statuses(ctx context.Context) []devcluster.Status {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return c.cluster.Status(ctx)
}

// observe tells the user what has changed since the last call. It returns an error if
// a member has failed before the cluster was ready.
func (c *console) observe(ctx context.Context) error {
	running, ready := 0, 0
	for i, m := range c.cluster.Members {
		if c.ended[i] != "" {
			continue
		}
		s := m.Server()
		select {
		case <-s.Done():
			err := cmp.Or(m.Stop(), fmt.Errorf("%s: removed from the cluster", m.Name))
			if !c.started {
				return err
			}
			c.ended[i], c.ready[i] = "ended", false
			c.say("%v (log: %s)", err, logFile(c.DataDir, m.Name))
			continue
		case <-s.Ready():
			if c.started && !c.ready[i] {
				c.say("%s is ready", m.Name)
			}
			c.ready[i] = true
			ready++
		default:
		}
		running++
	}

	statuses := c.statuses(ctx)
	if ctx.Err() != nil {
		return nil
	}
	if locked := slices.ContainsFunc(statuses, needsLogin); locked != c.locked {
		if c.locked = locked; locked {
			c.say("authentication is enabled: to see the leader, use %s --user root status", c.Program)
		}
	}
	leader, noQuorum := c.cluster.Leader(statuses), running <= c.Nodes/2
	lostQuorum := noQuorum && !c.noQuorum
	switch {
	case c.locked && !c.started && ready == c.Nodes:
		c.started, c.leader = true, none
		c.banner(statuses)
	case c.locked:
	case !c.started:
		if leader != none && ready == c.Nodes {
			c.started, c.leader, c.term = true, leader, statuses[leader].RaftTerm
			c.banner(statuses)
		}
	case leader == none && (c.leader != none || lostQuorum): // the quorum may be lost during an election
		c.leader, c.noQuorum = none, noQuorum
		if noQuorum {
			c.say("no leader: %d of %d members are running, writes need %d", running, c.Nodes, c.Nodes/2+1)
		} else {
			c.say("no leader: the other members are electing one")
		}
	case leader != none && (leader != c.leader || statuses[leader].RaftTerm != c.term):
		c.leader, c.term = leader, statuses[leader].RaftTerm
		c.say("%s is the leader, term %d", c.cluster.Members[leader].Name, c.term)
	}
	return nil
}

// needsLogin reports whether a member is running but requires authentication.
func needsLogin(s devcluster.Status) bool { return status.Code(s.Err) == codes.InvalidArgument }

func (c *console) say(format string, args ...any) {
	fmt.Fprintf(c.Out, time.Now().Format("15:04:05 ")+format+"\n", args...)
}
