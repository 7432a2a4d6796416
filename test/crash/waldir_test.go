//go:build process

package crash

import (
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestWALDir_RecoverAndRestorePrintRemediesThatWork(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s, walDir, backups := newSite(t), t.TempDir(), t.TempDir()
	p, c := s.start(t, "--wal-dir="+walDir), s.client(t)
	p.ready(t, c)
	writeRandom(t, c, nil, 3, 1)
	run(t, kvorum, "--endpoints="+s.url(), "backup", "now", backups)
	must(t, p.Process.Signal(syscall.SIGTERM))
	p.ExitCode(t)
	find := func(pattern string, p *process) string {
		t.Helper()
		p.ExitCode(t)
		found := regexp.MustCompile(pattern).FindString(p.Log.String())
		if found == "" {
			t.Fatalf("no %q in:\n%s", pattern, p.Log)
		}
		return found
	}

	copied := s.copied(t).dir
	link := find(`ln -s .*`, start(t, kvorum, "recover", copied))
	run(t, "sh", "-c", strings.Replace(link, "WAL-DIRECTORY", walDir, 1))
	find("Every change that was acknowledged", start(t, kvorum, "recover", copied))

	run(t, kvorum, "restore", backups, "--data-dir="+s.dir)
	run(t, "sh", "-c", find(`\(cd .*\)\)`, s.start(t, "--wal-dir="+walDir)))
	s.start(t, "--wal-dir="+walDir).ready(t, s.client(t))
}
