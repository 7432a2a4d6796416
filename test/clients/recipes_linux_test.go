//go:build process

package clients

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const recipesPage = "../../docs/guides/frameworks.md"

// A recipe is a section of that page, and the machine on which it runs.
type recipe struct {
	machine, title string
	extends        string // the title of a recipe whose files it also uses
	flags          string // added to its command
	isSingle       bool   // it has one process, and no reload
}

var recipes = []recipe{
	{machine: "fastapi", title: "FastAPI with uvicorn", flags: "--no-access-log"},
	{machine: "flask", title: "Flask with gunicorn"},
	{machine: "preload", title: "Flask with gunicorn", flags: "--preload --max-requests 40"},
	{machine: "express", title: "Express with Node's cluster"},
	{machine: "java", title: "Java's HTTP server", isSingle: true},
}

var (
	printedFile    = regexp.MustCompile("(?s)```\\w+\n((?:#|//) (\\S+)\n.*?)```")
	printedCommand = regexp.MustCompile("```console\n\\$ (.*)\n```")
)

// A shop is a recipe that runs.
type shop struct {
	recipe
	t            *testing.T
	dir, command string
	addr         string
	variables    []string
	server       *cluster.Command
}

// frameworks returns the directory with gunicorn, uvicorn and uWSGI, and that of Express. .ci/run installs them.
func frameworks(t *testing.T) (programs, express string) {
	bin, err := filepath.Abs("../../bin")
	cluster.Must(t, err)
	programs, express = filepath.Join(bin, "web/bin"), filepath.Join(bin, "express/node_modules")
	for _, path := range []string{programs + "/gunicorn", programs + "/uvicorn", express + "/express"} {
		if _, err := os.Stat(path); err != nil {
			testenv.Missing(t, "%v: .ci/run full installs it", err)
		}
	}
	return programs, express
}

// recipeSection returns the text below a title, or "" if there is none.
func recipeSection(t *testing.T, title string) string {
	_, section, _ := strings.Cut(read(t, recipesPage), "\n## "+title+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return section
}

// newShop writes the files of a recipe as they are printed.
func newShop(t *testing.T, r recipe, in installation, variables []string) *shop {
	section := recipeSection(t, r.title)
	command := printedCommand.FindStringSubmatch(section)
	if command == nil {
		t.Fatalf("the section %q has no command", r.title)
	}
	s := &shop{recipe: r, t: t, dir: t.TempDir(), command: command[1] + " " + r.flags, addr: port.Free(t)}
	for _, file := range printedFile.FindAllStringSubmatch(recipeSection(t, r.extends)+section, -1) {
		cluster.WriteFile(t, s.dir, file[2], file[1])
	}
	cluster.Must(t, os.Mkdir(s.path("orders"), 0o700))
	cluster.Must(t, os.Symlink(string(in), s.path("dist")))
	cluster.Must(t, os.Symlink(in.path("node_modules"), s.path("node_modules")))
	host, number, _ := net.SplitHostPort(s.addr)
	s.variables = append([]string{"MACHINE=" + r.machine, "HOST=" + host, "PORT=" + number, "HOME=" + s.dir}, variables...)
	return s
}

func (s *shop) path(name string) string { return filepath.Join(s.dir, name) }

func (s *shop) start() {
	cmd := exec.Command("sh", "-c", "exec "+s.command)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = s.dir, append(os.Environ(), s.variables...), &syscall.SysProcAttr{Setpgid: true}
	s.server = cluster.Launch(s.t, cmd)
	s.t.Cleanup(func() { _ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }) // the group may have ended
}

// workers returns the children of the server, without the resource tracker of Python's multiprocessing.
func (s *shop) workers() (pids []int) {
	parent := strconv.Itoa(s.server.Child.Process.Pid)
	paths, _ := filepath.Glob("/proc/[0-9]*/stat") // the pattern is valid
	for _, path := range paths {
		stat, _ := os.ReadFile(path) // the process may have ended
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 2 || fields[1] != parent || fields[0] == "Z" {
			continue
		}
		if line, _ := os.ReadFile(filepath.Dir(path) + "/cmdline"); !strings.Contains(string(line), "resource_tracker") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			pids = append(pids, pid)
		}
	}
	return pids
}

// shipped returns the names of the jobs that the shop has run.
func (s *shop) shipped() []string {
	text, err := os.ReadFile(s.path("orders/done"))
	if err != nil && !os.IsNotExist(err) {
		s.t.Fatal(err)
	}
	return strings.Fields(string(text))
}

func (s *shop) String() string { return fmt.Sprintf("%s (%s)", s.machine, s.command) }

// TestFrameworks_CloseWhenAllProcessesGetTheSignal stops the recipe for Express as systemd and Ctrl-C do. A worker then gets the
// signal twice, because the primary passes it on.
func TestFrameworks_CloseWhenAllProcessesGetTheSignal(t *testing.T) {
	testenv.Full(t)
	programs, express := frameworks(t)
	in := install(t)
	c := cluster.Start(t, cluster.Options{Proxy: true})
	root := c.Admin()
	root.Run("put " + shopFolder + "greeting Hello")
	variables := []string{
		"PROXY=" + c.Proxy.URL, "PATH=" + programs + ":" + os.Getenv("PATH"), "PYTHONPATH=" + in.path("site-packages"), "NODE_PATH=" + express,
	}
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		s := newShop(t, recipes[slices.IndexFunc(recipes, func(r recipe) bool { return r.machine == "express" })], in, variables)
		s.start()
		root.Await("GET services/shop?format=text", s.addr)
		cluster.Must(t, syscall.Kill(-s.server.Child.Process.Pid, signal))
		s.server.ExitCode()
		root.Want("GET services/shop?all", "", 200, `"instances":[]`)
	}
}
