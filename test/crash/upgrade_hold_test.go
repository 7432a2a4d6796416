//go:build process

package crash

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// testUpgradeHold follows docs/guides/upgrade.md: it upgrades all members with --hold-format, rolls all of them back, and
// upgrades them again without the flag. No write is lost, and only the last upgrade raises the format.
func testUpgradeHold(t *testing.T, old string) {
	flags := slices.Concat(clusterFlags, []string{"--enable-v2=true"})
	c := &cluster{t: t, program: old, flags: flags}
	c.bootstrap(3)
	before := c.storeAll()

	var written []string
	write := func(m *clusterMember) {
		t.Helper()
		key := fmt.Sprintf("hold/%03d", len(written))
		if err := insist(t, func() error { _, err := m.client.Put(t.Context(), key, key); return err }); err != nil {
			t.Fatal(err)
		}
		written = append(written, key)
	}
	var logs []fmt.Stringer
	logged := func(text string) bool {
		return slices.ContainsFunc(logs, func(log fmt.Stringer) bool { return strings.Contains(log.String(), text) })
	}
	install := func(program string, more ...string) {
		t.Helper()
		c.flags = slices.Concat(flags, more)
		for i, m := range c.members {
			if i == 1 {
				m.Kill() // its log is replayed by another version than the one that wrote it
			} else if err := m.Process.Signal(syscall.SIGTERM); err != nil || m.ExitCode(t) != 0 {
				t.Fatalf("%s does not stop cleanly: %v\n%s", m.name, err, m.Log)
			}
			m.program = program
			c.start(m, "new")
			m.ready(t, m.client)
			logs = append(logs, m.Log)
			for range 15 { // more than --snapshot-count
				write(m)
			}
		}
	}
	verify := func() {
		t.Helper()
		c.wantEqual()
		c.wantKeys(written)
		for _, m := range c.members {
			before.compare(t, m)
		}
	}

	raised := fmt.Sprintf(`"raised the format of the state","format":%d`, state.Format)
	install(kvorum, "--hold-format")
	if lastFormat < state.Format {
		// The leader reports this after ten seconds of attempts to raise the format.
		c.await("the leader to report the hold", func() bool { return logged("was started with --hold-format") })
	}
	verify()
	if logged(raised) {
		t.Fatal("the format was raised while it was held")
	}

	install(old)
	verify()

	install(kvorum)
	if lastFormat < state.Format {
		c.await("the new format", func() bool { return logged(raised) })
	}
	verify()
}
