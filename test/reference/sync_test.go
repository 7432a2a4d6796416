//go:build process

package reference

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/kvorum/kvorum/internal/testenv/launch"
)

// syncedFile runs "kvorum sync" with a template of one key and the team's service, and changes the key with
// "kvorum apply --wait".
type syncedFile struct {
	*client
	process *launch.Child
}

func startSync(c *client) feature {
	f := &syncedFile{client: c}
	c.retry("wait for the instances", func(ctx context.Context) error {
		ports, err := portsByHTTP(ctx, c, c.team.service())
		if err == nil && len(ports) < len(instanceIDs) {
			return fmt.Errorf("only the ports %v are registered", ports)
		}
		return err
	})
	f.apply(0, "")
	template := c.write("template", fmt.Sprintf(`version {{key "version"}}:{{range service %q}} {{.ID}}{{end}}`+"\n", c.team.service()))

	// The reload command appends each version of the file to a log.
	f.process = c.start(fmt.Sprintf("sync %s --template %s:%s --report --machine %s", f.folder(), template, c.file("output"), c.team.name),
		"--exec", fmt.Sprintf("cat %s >>%s", c.file("output"), c.write("reloads", "")))
	return f
}

func (f *syncedFile) folder() string { return f.team.prefix() + "config/" }

func (f *syncedFile) apply(version int, flags string) {
	f.run("apply %s %s %s", f.write("config.yaml", fmt.Sprintln("version:", version)), f.folder(), flags)
}

func (f *syncedFile) check(round int) {
	f.mustRun(f.process)
	f.apply(round, "--wait")
	log, err := os.ReadFile(f.file("reloads"))
	f.must(err)
	reloads, instances := linesAfter(string(log), "version "), ": "+strings.Join(instanceIDs, " ")
	if len(reloads) == 0 || reloads[len(reloads)-1] != fmt.Sprint(round, instances) {
		f.t.Fatalf("apply --wait has returned for version %d, but the service has loaded:\n%s", round, log)
	}
	for _, reload := range reloads {
		if !strings.HasSuffix(reload, instances) {
			f.t.Fatalf("the file lacked an instance in version %s", reload)
		}
	}
	f.checkReport()
}

// checkReport requires that the machine has not gone silent.
func (f *syncedFile) checkReport() {
	if list := f.run("machines %s", f.folder()); !strings.Contains(list, " current") {
		f.t.Fatalf("the report is not current:\n%s", list)
	}
}

func (f *syncedFile) finish() {}
