package syncdir

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
)

func TestSync_OwnerCannotRedirectWrites(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can give files away")
	}
	for _, tt := range []struct {
		link, target string // a target that begins with a slash lies in the test's directory
		owner        int
		written      string // "": the update fails
	}{
		{"conf/d/file", "/other/file", 1, ""},
		{"conf/d/file", "../../other/new", 1, ""},
		{"conf/d", "/other", 1, ""},
		{"etc/shop", "../other/empty", 1, ""},
		{"conf/d/file", "file", 1, ""},
		{"conf/d/file", "/conf/v2", 1, "conf/v2"},
		{"conf/d", ".", 1, "conf/file"},
		{"conf/d/file", "/other/file", 0, "other/file"},
		{"conf/d", "../other", 0, "other/file"},
	} {
		t.Run(tt.link+" to "+tt.target, func(t *testing.T) {
			dir := t.TempDir()
			t.Chdir(dir)
			must(t, os.MkdirAll("other/empty", 0o755))
			for _, owned := range []string{"conf", "conf/d", "etc"} {
				must(t, os.Mkdir(owned, 0o755))
				must(t, os.Chown(owned, 1, 2))
			}
			must(t, os.WriteFile("other/file", []byte("private"), 0o600))
			must(t, os.WriteFile("t", []byte(`{{key "a"}}`), 0o600))
			o := options{owner: "1:2", check: "test -e {{.src}}", reload: "true", templates: []string{"t:conf/d/file"}}
			sy := &syncer{cmd: &cobra.Command{}, options: o}
			sy.cmd.SetErr(io.Discard)
			sy.shell = &shell{output: io.Discard, logf: sy.logf}
			defer sy.shell.close()
			must(t, sy.configure([]string{"/c/", "etc/shop"}))
			update := func(value string) error {
				return sy.jobs[0].update(t.Context(), sy, &subscriber.Snapshot{Keys: map[string][]byte{"/c/a": []byte(value)}})
			}
			must(t, update("old"))

			if filepath.IsAbs(tt.target) {
				tt.target = dir + tt.target
			}
			must(t, os.RemoveAll(tt.link))
			must(t, os.Symlink(tt.target, tt.link))
			must(t, os.Lchown(tt.link, tt.owner, 0))
			other := &host{site: &site{t: t}, dir: dir + "/other"}
			before, err := other.inventory(), update("new")
			if tt.written != "" {
				if text, _ := os.ReadFile(tt.written); err != nil || string(text) != "new" {
					t.Errorf("%s has %q: %v", tt.written, text, err)
				}
				return
			}
			other.wantSame("outside of the owner's directories", before, other.inventory())
			if err == nil || !strings.Contains(err.Error(), "symbolic link") {
				t.Errorf("the update has returned %v", err)
			}
		})
	}
}
