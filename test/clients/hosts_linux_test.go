//go:build process

package clients

import (
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

var uwsgiRecipe = recipe{machine: "uwsgi", title: "Flask with uWSGI", extends: "Flask with gunicorn"}

// asgiProgram serves the greeting of the recipe for gunicorn.
const asgiProgram = `import store

async def app(scope, receive, send):
    assert scope["type"] == "http"
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": store.config["greeting"].encode()})
`

// A host is a server that runs a recipe, but is not among the shops of TestFrameworks.
type host struct {
	recipe
	name        string
	old, new    string // replaces a part of the command
	reload      func(*shop)
	keepsReport bool // its master runs no exit handler
}

var hosts = []host{
	{name: "uWSGI", recipe: uwsgiRecipe, reload: reloadInChain},
	{
		name: "uvicorn under gunicorn", recipe: recipe{machine: "asgi", title: "Flask with gunicorn"},
		old: "app:app", new: "asgi:app -k uvicorn.workers.UvicornWorker", reload: func(s *shop) { s.server.Signal(syscall.SIGHUP) },
	},
	{
		name: "uWSGI with fork hooks", recipe: uwsgiRecipe,
		old: "--lazy-apps", new: "--py-call-uwsgi-fork-hooks", reload: recycleWorkers, keepsReport: true,
	},
}

// reloadInChain waits for the workers before and afterwards, because they ignore signals while they load the program.
func reloadInChain(s *shop) {
	awaitLoads := func(n int) {
		wait.For(s.t, "the start of a worker", func() bool { return strings.Count(s.server.Output(), ") ready in ") >= n })
	}
	awaitLoads(2)
	cluster.Must(s.t, os.Chtimes(s.path("wsgi.py"), time.Time{}, time.Now().Add(time.Minute)))
	awaitLoads(3)
	awaitLoads(4)
}

func recycleWorkers(s *shop) {
	for _, pid := range s.workers() {
		cluster.Must(s.t, syscall.Kill(pid, syscall.SIGHUP))
	}
}

// testHosts requires that the workers of each host serve a candidate once it is confirmed, and that their reload does not fail it.
func testHosts(t *testing.T, in installation, programs string) {
	if _, err := os.Stat(programs + "/uwsgi"); err != nil {
		testenv.Missing(t, "%v: .ci/run full installs it", err)
	}
	c := cluster.Start(t, cluster.Options{Proxy: true})
	variables := []string{"PROXY=" + c.Proxy.URL, "PATH=" + programs + ":" + os.Getenv("PATH"), "PYTHONPATH=" + in.path("site-packages")}
	c.Admin().Run("put " + shopFolder + "greeting Hello")

	t.Run("uWSGI with its defaults", func(t *testing.T) {
		s := newShop(t, uwsgiRecipe, in, variables)
		s.command = strings.Replace(s.command, "--lazy-apps", "", 1)
		s.start()
		s.server.Ends(22, "RuntimeError: .*start it with --lazy-apps") // the code of --need-app
		c.Admin().In(t).Want("GET machines?prefix="+shopFolder, "", 200, `"machines":[]`)
	})
	for _, h := range hosts {
		t.Run(h.name, func(t *testing.T) {
			root, s := c.Admin().In(t), newShop(t, h.recipe, in, variables)
			cluster.WriteFile(t, s.dir, "asgi.py", asgiProgram)
			s.command = strings.Replace(s.command, h.old, h.new, 1)
			s.start()
			wait.For(t, "the workers", func() bool { return len(s.workers()) == 2 && s.greeting() != "" })
			root.Await("GET machines?prefix="+shopFolder, current)

			rollout := release(root, shopFolder, map[string]string{"greeting": "From " + h.name + "."}, "--stages 100%:manual --observe 1s")
			rollout.Prints("release approve")
			for range 20 {
				if got := s.greeting(); !strings.Contains(got, h.name+".") {
					t.Fatalf("a worker serves %q after the confirmation", got)
				}
			}
			old := s.workers()
			h.reload(s)
			wait.For(t, "the reload", func() bool {
				now := s.workers()
				return len(now) == 2 && !slices.ContainsFunc(now, func(pid int) bool { return slices.Contains(old, pid) }) && s.greeting() != ""
			})
			root.Run("release approve " + shopFolder)
			rollout.Ends(0, "")

			s.server.Signal(syscall.SIGTERM)
			s.server.ExitCode()
			if !h.keepsReport {
				root.Want("GET machines?prefix="+shopFolder, "", 200, `"machines":[]`)
			}
		})
	}
}

// greeting returns a response of the shop on a new connection, or "" if there is none.
func (s *shop) greeting() string {
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	r, err := client.Get("http://" + s.addr)
	if err != nil {
		return ""
	}
	defer r.Body.Close()
	text, _ := io.ReadAll(r.Body) // the caller rejects an incomplete one
	return string(text)
}
