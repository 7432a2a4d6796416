//go:build process && unix

package releases

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func TestSync_HonorsOrRejectsSettingsOfConfd(t *testing.T) {
	t.Parallel()
	n := cluster.Start(t, cluster.Options{}).User()
	for _, command := range []string{"put /lb/a new", "user add root:pw", "user grant-role root root", "auth enable"} {
		n.Run(command)
	}
	dir := t.TempDir()
	must(t, os.Mkdir(dir+"/conf.d", 0o755))
	must(t, os.Mkdir(dir+"/templates", 0o755))
	resource := func(name, template string) {
		writeFile(t, dir, "templates/"+name, template)
		writeFile(t, dir, "conf.d/"+name+".toml", fmt.Sprintf("[template]\nsrc=%q\ndest='%s/%[1]s'\nkeys=['/lb']\n"+
			"check_cmd='printf checked,'\nreload_cmd='printf reloaded'", name, dir))
	}
	resource("conf", `{{getv "/lb/a"}}`)
	connection := fmt.Sprintf("nodes=['http://%s']\nbasic_auth=true\nusername='root'\npassword='pw'\n", n.Addr())

	// run returns the output of a sync that must exit with a code, print a text, and leave a content in the file.
	run := func(confd, settings string, code int, text, content string, flags ...string) string {
		t.Helper()
		writeFile(t, dir, "conf", "old")
		writeFile(t, confd, "confd.toml", "onetime=true\n"+connection+settings)
		cmd := exec.Command(program.Current(t),
			append([]string{"sync", "--confd", confd, "--command-timeout=1m", "--dial-timeout=1m"}, flags...)...)
		cmd.Args[0], cmd.Env = "kvorum", testenv.MinimalEnviron()
		p := cluster.Launch(t, cmd)
		if got := p.ExitCode(); got != code || !strings.Contains(p.Output(), text) {
			t.Fatalf("%s: exit code %d and %q; want %d and %q", settings, got, p.Output(), code, text)
		}
		awaitFile(t, dir+"/conf", content)
		return p.Output()
	}
	quiet := run(dir, "noop=true", 0, "not written because of noop", "old") +
		run(dir, "sync-only=true\nbackend='etcdv3'\nlog-level='debug'\nconfdir='"+dir+"/'", 0, "written", "new")
	for _, unwanted := range []string{"checked", "reloaded", "Warning"} {
		if strings.Contains(quiet, unwanted) {
			t.Errorf("with noop and sync-only, the output is %q", quiet)
		}
	}
	run(t.TempDir(), "confdir='"+dir+"'", 0, "reloaded", "new")
	run(dir, "colour='blue'", 0, "ignoring colour", "new")
	run(dir, "", 0, "Using the nodes in confd.toml: http://"+n.Addr(), "new")
	run(dir, "srv_domain='example.com'", 3, "srv_domain", "old")
	run(dir, "client_cakeys='"+dir+"/missing.crt'", 128, "missing.crt", "old")
	run(dir, "", 0, "ignoring nodes", "new", "--endpoints="+n.Addr(), "--user=root:pw")
	run(dir, "backend='consul'", 0, `ignoring the backend "consul"`, "new", "--endpoints="+n.Addr(), "--user=root:pw")

	resource("broken", `{{cgetv "/lb/a"}}`)
	run(dir, "", 3, `"cgetv" not defined`, "new")
}
