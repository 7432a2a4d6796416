//go:build process

package docs

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

// TestGuides_RestoreOnePrefix follows the section to which commands refer if a state is only in backups.
func TestGuides_RestoreOnePrefix(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newSecuredReader(t)
	r.clientEnv = r.env // the reader is root
	r.here = strings.NewReplacer("/mnt/", r.dir+"/mnt/", "4711", "2")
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
}

// TestRestorePrefix_FromASnapshot restores a folder with stages, and undoes that.
func TestRestorePrefix_FromASnapshot(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newSecuredReader(t)
	r.run(t, `printf 'a\0\377' | kvorum put /app/binary && kvorum put /app/same 1 && kvorum put /app-other 1`)
	r.run(t, `kvorum put /app/leased 1 --lease "$(kvorum lease grant 600 | cut -d' ' -f2)"`)
	r.run(t, "kvorum get /app/binary > before && kvorum snapshot save state.db")
	r.run(t, "kvorum put /app/binary new && kvorum del /app/leased && kvorum put /app/added 1 && kvorum put /app-other 2")
	r.run(t, "kvorum release stages /app/ 1,100% && mkdir tmp && head -c -1 state.db > damaged.db")

	for command, want := range map[string]string{
		"/typo/ --backup state.db":          "has no key that begins with",
		"/app/ --backup state.db --at 2":    "has only one state",
		"/app/ --backup state.db --until 2": "until",
		"/app/ --backup damaged.db":         "Nothing was changed",
		"/app/ --backup state.db --at ''":   "--at is empty",
		"/app/ --at 2 --until ''":           "--until is empty",
		"/app/ --backup missing":            "missing",
		"/app/ --at 2 --identity key":       "require --backup",
	} {
		if _, err := r.try(t.Context(), r.env, "TMPDIR=$PWD/tmp kvorum restore-prefix "+command); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", command, err)
		}
	}
	r.run(t, "mkdir empty && kvorum user add guest:secret")
	for command, want := range map[string]string{
		"restore-prefix /app/ --backup empty":                          "name the location of the backups\nNothing was changed",
		"restore-prefix /app/ --backup damaged.db --user root:wrong":   "authentication failed",
		"restore-prefix /app/ --backup damaged.db --user guest:secret": "permission denied",
		"restore empty --data-dir restored":                            `or use "kvorum restore-prefix"`,
		"restore state.db --data-dir restored --at ''":                 "--at is empty",
	} {
		if _, err := r.try(t.Context(), r.env, "TMPDIR=$PWD/tmp kvorum "+command); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", command, err)
		}
	}
	const now = "kvorum get --prefix /app"
	r.expect(t, r.env, step{command: now, prints: "/app-other 2 /app/added 1 /app/binary new /app/same 1"}, false)

	printed, err := r.try(t.Context(), r.env, "TMPDIR=$PWD/tmp kvorum restore-prefix /app/ --backup state.db")
	_, undo, found := strings.Cut(printed, "To undo this: ")
	if err != nil || !found || !strings.Contains(printed, "1 key with a lease: not changed") {
		t.Fatalf("%v; printed:\n%s", err, printed)
	}
	r.run(t, `kvorum get /app/binary | cmp - before && test -z "$(kvorum get /app/added; kvorum get /app/leased; ls tmp)"`)
	undo, _, _ = strings.Cut(undo, "\n")
	r.run(t, undo)
	r.expect(t, r.env, step{command: now, prints: "/app-other 2 /app/added 1 /app/binary new /app/same 1"}, false)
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
