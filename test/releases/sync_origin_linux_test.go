//go:build process

package releases

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/system/durable"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestSync_EmptiesAFileOnlyIfItsFolderWasEmptied(t *testing.T) {
	t.Parallel()
	if err := unix.Setxattr(t.TempDir(), "user.test", []byte("1"), 0); err != nil {
		testenv.Missing(t, "the temporary directory has no extended attributes: %v", err)
	}
	for _, mode := range []string{"template", "confd"} {
		t.Run(mode, func(t *testing.T) {
			n := cluster.Start(t, cluster.Options{}).User()
			replacement := cluster.Start(t, cluster.Options{}).User()
			dir := t.TempDir()
			conf := dir + "/conf"
			must(t, os.Mkdir(dir+"/conf.d", 0o755))
			must(t, os.Mkdir(dir+"/templates", 0o755))
			writeFile(t, dir, "conf.d/t.toml", fmt.Sprintf("[template]\nsrc='t'\ndest=%q\nkeys=['/']", conf))
			template := writeFile(t, dir, "templates/t", `servers {{getvs "/*"}}`)
			flag := map[string]string{"template": "--template=" + template + ":" + conf, "confd": "--confd=" + dir}[mode]
			sync := func(n cluster.User, folder string, code int, content string) {
				t.Helper()
				n.Exits(code, "", "sync", folder, "--once", flag)
				awaitFile(t, conf, content)
			}
			withoutRecord := func() {
				must(t, os.Remove(conf))
				writeFile(t, dir, "conf", "earlier")
			}
			compact := func() {
				n.Run("put /other 1")
				n.Run("compaction " + regexp.MustCompile(`"revision":(\d+)`).FindStringSubmatch(n.Run("get x -w json"))[1])
			}

			n.Run("put /lb/a 1")
			wait.For(t, "the store to have a history ID", func() bool {
				sync(n, "/lb/", 0, "servers [1]")
				return durable.Attribute(conf, "user.kvorum.origin") != ""
			})
			// Later versions must compute the record that commit 6257a79a introduced.
			hash := map[string]string{"template": "9ee7180056a1de8f", "confd": "40c3743cdc95f351"}[mode]
			if got := durable.Attribute(conf, "user.kvorum.origin"); !strings.HasSuffix(got, " "+hash) {
				t.Errorf("the origin is %q, want the hash %s", got, hash)
			}
			sync(n, "/typo/", 7, "servers [1]")
			sync(replacement, "/lb/", 7, "servers [1]")
			n.Run("del /lb/a")
			compact()
			sync(n, "/lb/", 0, "servers []")
			writeFile(t, dir, "templates/t", `edited {{getvs "/*"}}`)
			sync(replacement, "/lb/", 0, "edited []")

			withoutRecord()
			n.Run("put /lbx 1")
			sync(n, "/lb/", 7, "earlier")
			sync(replacement, "/lb/", 7, "earlier")
			n.Run("put /lb/a 1")
			n.Run("del /lb/a")
			proxy := n.ViaProxy("")
			sync(proxy, "/typo/", 7, "earlier")
			sync(proxy, "/lb/", 0, "edited []")

			withoutRecord()
			writeFile(t, dir, "templates/t", "needs no keys")
			sync(replacement, "/lb/", 0, "needs no keys")
		})
	}
}
