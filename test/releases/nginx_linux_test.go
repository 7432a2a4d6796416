//go:build process

package releases

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A fleet is a cluster, and machines that each run sync and nginx as a team's user with quotas. All keys of the folder
// /web/ have the same value, the version, except one with the directive that responds to requests.
type fleet struct {
	cluster.User
	t        *testing.T
	cluster  *cluster.Cluster
	machines []*webMachine
	keys     int
	versions int
}

type webMachine struct {
	dir   string
	args  []string
	agent *cluster.Command
}

// The directives of a release.
const (
	works        = "return 200"
	breaksReload = "misspelled"
	breaksHealth = "return 500"
)

const (
	nginxTemplate = `daemon off; pid pid; error_log stderr; events {}
http { access_log off; client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server { listen %s; location / { {{key "directive"}}; } } }
{{range keys "k/"}}#{{.Value}}
{{end}}`

	// The commands append events to a file. That of a reload names all versions in the machine's files.
	reloadCommand = `cd %s && found=$({ sed -n 's/^#//p' nginx.conf; grep -rhs '' files/k; } | sort -u | paste -sd+) &&
echo $(date +%%s%%N) $found >>events && nginx -p . -c nginx.conf -e stderr -s reload`
	healthCommand = `curl -fsS http://%s/ && echo $(date +%%s%%N) healthy >>%s/events`
)

func startFleet(t *testing.T, size, keys int) *fleet {
	for _, program := range []string{"nginx", "curl"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%s is not installed", program)
		}
	}
	c := cluster.Start(t, cluster.Options{Members: 3})
	f := &fleet{User: c.User(), t: t, cluster: c, keys: keys}
	var grants []string
	for _, root := range []string{"", machines.Root, release.Root} {
		grants = append(grants, "readwrite --prefix "+root+"/web/")
		f.Run("quota set " + root + "/web/ --bytes 200MiB --keys 20000")
	}
	c.EnableUsers(map[string][]string{"team": grants})
	f.Run("quota set --for-user team --leases 100 --watchers 100 --user=root:pw")
	if p, _ := f.apply(works); p.ExitCode() != 0 {
		t.Fatal(p.Output())
	}
	for i := range size {
		dir, addr := t.TempDir(), port.Free(t)
		template := "--template=" + writeFile(t, dir, "template", fmt.Sprintf(nginxTemplate, addr)) + ":" + dir + "/nginx.conf"
		f.Run("sync /web/ --once --user=team:pw " + template)
		t.Cleanup(cluster.Launch(t, exec.Command("nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")).Child.Stop)
		wait.For(t, "nginx", func() bool { return cluster.At(t, addr).With("Connection", "close").Send("GET /", "").Status == 200 })
		m := &webMachine{dir: dir, args: []string{
			"sync", "/web/", template, "--user=team:pw", "--report", fmt.Sprintf("--machine=web%02d", i),
			"--exec=" + fmt.Sprintf(reloadCommand, dir), "--health=" + fmt.Sprintf(healthCommand, addr, dir),
			"--exec-timeout=1m",
		}}
		if i == 0 {
			m.args = append(m.args, dir+"/files")
		}
		m.agent, f.machines = f.Start("", m.args...), append(f.machines, m)
	}
	f.awaitCurrent()
	return f
}

// apply starts to release the next version.
func (f *fleet) apply(directive string, flags ...string) (p *cluster.Command, version string) {
	f.versions++
	version = fmt.Sprint("v", f.versions)
	lines := []string{"directive: " + directive}
	for i := range f.keys {
		lines = append(lines, fmt.Sprintf("k/key%d: %s", i, version))
	}
	file := writeFile(f.t, f.t.TempDir(), "web.yaml", strings.Join(lines, "\n"))
	args := []string{"apply", file, "/web/", "-m", version, "--user=team:pw"}
	return f.Start("", append(args, flags...)...), version
}

// awaitCurrent waits until all machines are healthy with the version that the folder has.
func (f *fleet) awaitCurrent() (version string) {
	f.t.Helper()
	version = strings.TrimSpace(f.Run("get /web/k/key0 --print-value-only --user=team:pw"))
	for _, m := range f.machines {
		wait.For(f.t, version+" in "+m.dir, func() bool {
			loaded, last := "v1", ""
			for _, e := range m.events() {
				last = e.name
				if last != "healthy" {
					loaded = last
				}
			}
			return loaded == version && last == "healthy"
		})
	}
	wait.For(f.t, "the reports", func() bool {
		return strings.Count(f.Run("machines /web/ --user=team:pw"), " current ") == len(f.machines)
	})
	return version
}

type machineEvent struct {
	at   time.Duration
	name string
}

func (m *webMachine) events() (all []machineEvent) {
	text, _ := os.ReadFile(m.dir + "/events") // it may not exist yet
	for line := range strings.Lines(string(text)) {
		var e machineEvent
		if _, err := fmt.Sscan(line, &e.at, &e.name); err == nil {
			all = append(all, e)
		}
	}
	return all
}

// reach returns how many machines have loaded a version, and the longest time from then until a machine was healthy
// with another one. It fails the test if any machine has loaded a mixture.
func (f *fleet) reach(version string) (count int, recovery time.Duration) {
	for _, m := range f.machines {
		events := m.events()
		if slices.ContainsFunc(events, func(e machineEvent) bool { return strings.Contains(e.name, "+") }) {
			f.t.Fatalf("%s has loaded a mixture: %v", m.dir, events)
		}
		first := slices.IndexFunc(events, func(e machineEvent) bool { return e.name == version })
		if first < 0 {
			continue
		}
		count++
		loaded := version
		for _, e := range events[first:] {
			if e.name != "healthy" {
				loaded = e.name
			} else if loaded != version {
				recovery = max(recovery, e.at-events[first].at)
				break
			}
		}
	}
	return count, recovery
}
