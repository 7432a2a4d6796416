//go:build process

package docs

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
)

// TestGuides_RestoreOnePrefix follows the section to which commands refer if a state is only in backups.
func TestGuides_RestoreOnePrefix(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newSecuredReader(t)
	r.clientEnv = r.env // the reader is root
	r.here = strings.NewReplacer("127.0.0.1:23791", port.Free(t), "127.0.0.1:23801", port.Free(t), "4711", "2")
	r.run(t, "kvorum put /config/colour blue && kvorum backup now")
	r.run(t, "kvorum del /config/colour && kvorum put /other 1 && kvorum put /config/added 1 && kvorum compaction 4")

	_, err := r.try(t.Context(), r.env, "kvorum restore-prefix /config/ --at 2")
	title := regexp.MustCompile(`see "(.*)" in the manual \(docs/guides/backup.md\)`).FindStringSubmatch(fmt.Sprint(err))
	if title == nil {
		t.Fatalf("restore-prefix names no section: %v", err)
	}
	_, section, _ := strings.Cut(read(t, "../../docs/guides/backup.md"), "# "+title[1]+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	r.follow(t, steps(section))
	r.expect(t, r.env, step{command: "kvorum get --prefix /", prints: "/config/colour blue /other 1"}, false)
	r.run(t, `test -z "$(kvorum get /config/added)"`)

	// A reader without a password gives the temporary server one, which the cluster does not get.
	_, remedy, _ := strings.Cut(read(t, "../../docs/reference/backups.md"), "# If you have no password\n")
	reset := steps(remedy)[0].command
	r.run(t, `KVORUM_PASSWORD=$(`+reset+`) kvorum --endpoints http://127.0.0.1:23791 export /config/ && kvorum get /other`)

	// The command prints the steps of the manual, and never replaces existing data.
	r.work = t.TempDir()
	const restore = "kvorum restore --prefix /config/ --data-dir scratch"
	printed, err := r.try(t.Context(), r.env, restore)
	var documented []string
	for _, s := range steps(section) {
		documented = append(documented, s.command)
	}
	if other := missed("```\n"+printed+"```", documented); err != nil || len(other) > 0 || !strings.Contains(printed, "--prune") {
		t.Errorf("error: %v; the manual lacks %q; printed:\n%s", err, other, printed)
	}
	if _, err := r.try(t.Context(), r.env, restore); !strings.Contains(fmt.Sprint(err), "new or empty directory") {
		t.Errorf("a restore into a directory with data: %v", err)
	}
}

// TestGuides_FreeAPrefixQuota follows the advice of a write that exceeds the quota of a prefix.
func TestGuides_FreeAPrefixQuota(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newSecuredReader(t)
	put := "kvorum put /shop/a " + strings.Repeat("x", 3000)
	r.run(t, "kvorum user add operator:secret && kvorum user grant-role operator system:maintain")
	r.run(t, "kvorum quota set /shop/ --bytes 4KiB && "+put+" && kvorum del /shop/a")

	_, err := r.try(t.Context(), r.env, put)
	compaction := regexp.MustCompile(`kvorum compaction .*`).FindString(fmt.Sprint(err))
	if compaction == "" {
		t.Fatalf("the write prints no compaction: %v", err)
	}
	r.run(t, "export KVORUM_USER=operator && "+compaction)
	r.expect(t, r.env, step{command: put, prints: "OK"}, true)
}
