//go:build process

package reference

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// releases rolls out good and bad releases to a canary, and rolls back. Another machine follows the folder alone.
type releases struct {
	*client
	canary, plain *launch.Child
}

func startReleases(c *client) feature {
	r := &releases{client: c}
	c.run("%s", r.applyCommand("first"))
	r.canary = c.start(fmt.Sprintf("sync %s %s --report --machine canary --tag canary", r.folder(), c.file("canary")),
		"--exec", "! grep bad "+c.file("canary/version"))
	r.plain = c.start(fmt.Sprintf("sync %s %s", r.folder(), c.file("plain")),
		"--exec", fmt.Sprintf("cat %s >>%s", c.file("plain/version"), c.write("reloads", "")))
	return r
}

func (r *releases) folder() string { return r.team.prefix() + "released/" }

func (r *releases) applyCommand(version string) string {
	return fmt.Sprintf("apply %s %s --message %s", r.write("release.yaml", "version: "+version), r.folder(), version)
}

func (r *releases) check(round int) {
	const stages = " --stages tag=canary:0s"
	r.mustRun(r.canary, r.plain)
	r.retry("roll out a bad release", func(context.Context) error {
		_, err := r.try(r.applyCommand("bad") + stages + " --show-values")
		if err == nil {
			r.t.Fatal("a release that breaks the reload was promoted")
		}
		if strings.Contains(err.Error(), "exit status 1: bad") {
			return nil
		}
		return err
	})
	version := fmt.Sprint("v", round)
	r.run("%s", r.applyCommand(version)+stages)
	r.awaitVersion(version)
}

func (r *releases) awaitVersion(want string) {
	for _, machine := range []string{"canary", "plain"} {
		r.retry("the file of "+machine, func(context.Context) error {
			got, err := os.ReadFile(r.file(machine + "/version"))
			if err == nil && string(got) != want {
				return fmt.Errorf("it has the version %s, want %s", got, want)
			}
			return err
		})
	}
}

func (r *releases) finish() {
	r.run("%s", r.applyCommand("last"))
	r.run("%s", r.applyCommand("mistake"))
	r.run("release rollback %s", r.folder())
	r.awaitVersion("last")
	if log, err := os.ReadFile(r.file("reloads")); err != nil || strings.Contains(string(log), "bad") {
		r.t.Fatalf("the plain machine has loaded %q: %v", log, err)
	}
}
