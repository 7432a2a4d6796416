//go:build process

package reference

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goclient "github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// A fleet is the long-running clients of one team: each agent, and a program with package client. Unlike a feature, it may
// lose its leases in an outage, and only has to recover.
type fleet struct {
	*client
	sync, register, work, program *launch.Child

	healthy   atomic.Bool // the result of the registered instance's check
	mayBeLost []string    // keys that were acknowledged after the last backup before a restore
}

func (f *fleet) folder() string { return f.team.prefix() + "config/" }

func startFleet(c *client) *fleet {
	f := &fleet{client: c}
	c.run("put %sversion 0", f.folder())
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !f.healthy.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	c.t.Cleanup(web.Close)
	f.sync = c.start(fmt.Sprintf("sync %s %s --report --machine %s", f.folder(), c.file("config"), c.team.name))
	f.register = c.start(fmt.Sprintf("register %s %s --check %s", c.team.service(), web.Listener.Addr(), web.URL))
	f.work = c.start(fmt.Sprintf("work %s %s -- sh -c", c.team.queue(), c.ttlFlag("")), `read -r job; echo "job $job"`)

	self := *c.session
	self.program = os.Args[0]
	f.program = self.start(programCommand, c.team.prefix())
	return f
}

// acknowledged returns the keys that the program has written, in order.
func (f *fleet) acknowledged() []string { return linesAfter(f.program.Log.String(), "wrote ") }

// awaitCurrent lets an operator change something for each client, and waits until all have reacted.
func (f *fleet) awaitCurrent(operator *session, round int) {
	version, written := fmt.Sprint(round), len(f.acknowledged())
	f.healthy.Store(round%2 == 1)
	operator.run("put %sversion %s", f.folder(), version)
	operator.run("enqueue %s %s --id %[2]s", f.team.queue(), version)

	await := func(p *launch.Child, what string, isCurrent func(context.Context) bool) {
		f.t.Helper()
		f.retry(f.team.name+": "+what, func(ctx context.Context) error {
			f.mustRun(p)
			if !isCurrent(ctx) {
				return fmt.Errorf("it is not current in round %d", round)
			}
			return nil
		})
	}
	printed := func(p *launch.Child, prefix string) func(context.Context) bool {
		return func(context.Context) bool { return slices.Contains(linesAfter(p.Log.String(), prefix), version) }
	}
	await(f.sync, "sync", func(context.Context) bool {
		text, err := os.ReadFile(f.file("config/version"))
		return err == nil && string(text) == version
	})
	await(f.work, "work", printed(f.work, "job "))
	await(f.program, "Follow", printed(f.program, "version "))
	await(f.program, "Put", func(context.Context) bool { return len(f.acknowledged()) > written })

	// Only the agent can set either status: without its heartbeats, the instance would be silent.
	status := map[bool]string{true: "passing", false: "failing"}[f.healthy.Load()]
	await(f.register, "register", func(ctx context.Context) bool {
		var list serviceList
		err := operator.request(ctx, "GET services/"+f.team.service()+"?all=true", &list)
		return err == nil && len(list.Instances) == 1 && list.Instances[0].Status == status
	})
	await(f.register, "the proxy's DNS", func(ctx context.Context) bool {
		ports, err := portsByDNS(ctx, f.client, f.team.service())
		return err == nil && (len(ports) == 1) == f.healthy.Load()
	})
}

// programCommand is the argument with which the test binary runs as the Go program of a fleet.
const programCommand = "fleet-program"

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == programCommand {
		fmt.Println(runProgram(os.Args[2]))
		os.Exit(1)
	}
	m.Run()
}

// runProgram prints each version of a team's configuration, and keeps writing new keys. It returns only after an error.
func runProgram(prefix string) error {
	for _, variable := range testenv.CallerEnviron() { // package testenv has removed them
		if name, value, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "KVORUM_") {
			os.Setenv(name, value)
		}
	}
	c, err := goclient.NewFromEnv()
	if err != nil {
		return err
	}
	type config struct{ Version int }
	printVersion := func(c config) error {
		_, err := fmt.Println("version", c.Version)
		return err
	}
	if _, err := goclient.Follow(context.Background(), c, prefix+"config/", &goclient.FollowOptions[config]{Apply: printVersion}); err != nil {
		return err
	}
	for n := 0; ; n++ {
		key := fmt.Sprint(prefix, "writes/", n)
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		if _, err := c.Etcd().Put(ctx, key, ""); err == nil {
			fmt.Println("wrote", key)
		} else {
			fmt.Println("could not write", key, err)
		}
		cancel()
		time.Sleep(retryInterval)
	}
}
