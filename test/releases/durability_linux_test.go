//go:build process

package releases

import (
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A power loss keeps any subset of the changes since the last sync, so the order of the system calls decides whether
// a file can be left empty, or a reload can be lost.
func TestSync_SyncsBeforeItRenames(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	if err := exec.Command("strace", "-f", "-o", os.DevNull, "true").Run(); err != nil {
		testenv.Missing(t, "strace cannot be run here: %v", err)
	}
	n := cluster.Start(t, cluster.Options{}).User()
	dir := t.TempDir()
	template := "--template=" + writeFile(t, t.TempDir(), "t", `{{key "a"}}`) + ":" + dir + "/conf"
	const temporary = `(\.kvorum-(new|staged)-|/#\d+)` // a private file is opened before it has a name
	steps := []struct{ pattern, name string }{
		{`(fsetxattr\(.*"user\.kvorum\.run|openat\(.*kvorum-run", O_WRONLY)`, "mark"},
		{`write\(.*` + temporary, "write"},
		{`fsync\(.*` + temporary, "sync-file"},
		{`fsync\(`, "sync-dir"},
		{`syncfs\(`, "sync-all"},
		{`rename.*\.kvorum\.yaml"`, "rename-state"},
		{`rename`, "rename"},
		{`execve\(.*: reload`, "reload"},
		{`(fremovexattr\(.*"user\.kvorum\.run|unlinkat\(.*kvorum-run")`, "unmark"},
	}
	const state = "write sync-file rename-state sync-dir"
	for target, want := range map[string]string{
		template:       "write mark sync-dir sync-file rename sync-dir reload unmark",
		dir + "/files": "mark sync-dir " + state + " write sync-all rename sync-all " + state + " reload unmark",
	} {
		args := []string{"sync", "/c/", target, "--once", "--exec=: reload"}
		n.Run("put /c/a 1")
		n.Exits(0, "", "", args...)
		n.Run("put /c/a 2")
		log := t.TempDir() + "/log"
		p := cluster.Launch(t, exec.Command("strace", slices.Concat(
			[]string{"-f", "-y", "-s", "500", "-o", log, "-e", "trace=%file,write,fsync,syncfs,fsetxattr,fremovexattr"},
			[]string{program.Current(t)}, args,
			[]string{"--endpoints=" + n.Addr(), "--command-timeout=1m", "--dial-timeout=1m"})...))
		if code := p.ExitCode(); code != 0 {
			t.Fatalf("exit code %d", code)
		}
		text, err := os.ReadFile(log)
		must(t, err)
		var got []string
		for _, line := range slices.Collect(strings.Lines(string(text)))[1:] { // the first starts kvorum
			for _, step := range steps {
				if regexp.MustCompile(`^\d+ +` + step.pattern).MatchString(line) {
					got = append(got, step.name)
					break
				}
			}
		}
		if got := strings.Join(slices.Compact(got), " "); got != want {
			t.Errorf("%s:\n got %s\nwant %s", target, got, want)
		}
	}
}
