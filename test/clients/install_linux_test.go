//go:build process

package clients

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

const (
	quickStart = "-XX:TieredStopAtLevel=1" // saves much of a JVM's processor time
	trustStore = "ca.p12"                  // in the working directory of a program
)

var libraries = flag.String("libraries", "../../clients", "the folder named clients that has the source of the libraries")

// An installation is a directory outside the checkout with the packages, and with the programs that use them.
type installation string

func need(t *testing.T, programs ...string) {
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%v", err)
		}
	}
}

// install builds the packages as a release does, and installs them without a registry.
func install(t *testing.T) installation {
	need(t, "python3", "node", "npm", "java", "javac", "keytool")
	if exec.Command("python3", "-c", "import pip").Run() != nil {
		testenv.Missing(t, "python3 has no pip")
	}
	dir := t.TempDir()
	builder := filepath.Join(t.TempDir(), "builder")
	compile := exec.CommandContext(t.Context(), "go", "build", "-C", "../../tools", "-o", builder, "./clients")
	compile.Env = testenv.CallerEnviron()
	if out, err := compile.CombinedOutput(); err != nil {
		t.Fatalf("compile the builder of the packages: %v: %s", err, out)
	}
	run(t, *libraries, builder, "-out", dir) // it reads ../clients
	for _, programs := range []string{"../../examples/python", "../../examples/node", "../../examples/java", "testdata"} {
		cluster.Must(t, os.CopyFS(dir, os.DirFS(programs)))
	}
	in := installation(dir)
	run(t, dir, "python3", "-m", "pip", "install", "--no-index", "--find-links", ".", "--target", "site-packages", "kvorum=="+version)
	run(t, dir, "npm", "install", "--offline", "--no-audit", "--prefix", ".", "--cache", "npm-cache", "./node-kvorum-"+version+".tgz")
	run(t, dir, "javac", "-J"+quickStart, "-cp", in.jar(), "-d", "classes", "Greeter.java", "Probe.java", "Driver.java", "JsonEcho.java")
	return in
}

func (in installation) path(name string) string { return filepath.Join(string(in), name) }
func (in installation) jar() string             { return in.path("kvorum-" + version + ".jar") }

// java returns the beginning of a command line. On two processors, Java 17 would not use the common pool for asynchronous results.
func (in installation) java() []string {
	return []string{"java", quickStart, "-cp", in.jar() + ":" + in.path("classes"), "-Djava.util.concurrent.ForkJoinPool.common.parallelism=3"}
}

// A language is how to run the programs of one client, and how they differ from the others.
type language struct {
	name           string
	runtime        []string
	variables      []string
	greeter, probe string // Go has neither, because package world puts its client through the faults
	driver         string
	program        string // the name by which the driver's process describes itself

	exitCode  int    // after SIGTERM
	errorType string // the type of the exception with which both programs report a failure without a text
}

func (in installation) languages() []language {
	return []language{
		{
			name: "python", runtime: []string{"python3"}, variables: []string{"PYTHONPATH=" + in.path("site-packages")},
			greeter: in.path("greeter.py"), probe: in.path("probe.py"), errorType: "ValueError",
			driver: in.path("driver.py"), program: "driver.py",
		},
		{
			name: "node", runtime: []string{"node"}, greeter: in.path("greeter.mjs"), probe: in.path("probe.mjs"), errorType: "RangeError",
			driver: in.path("driver.mjs"), program: "driver.mjs",
		},
		{
			name: "java", runtime: in.java(), greeter: "Greeter", probe: "Probe", exitCode: 143, errorType: "IllegalArgumentException",
			driver: "Driver", program: "Driver",
		},
	}
}

// withGo adds package client to the libraries.
func withGo(t *testing.T, others []language) []language {
	self, err := os.Executable()
	cluster.Must(t, err)
	return append(others, language{name: "go", runtime: []string{self}, driver: driveArgument, program: filepath.Base(self)})
}

func (l language) String() string { return l.name }

// command returns a command that runs a program as the application's user.
func (l language) command(dir string, args ...string) *exec.Cmd {
	cmd := commandIn(dir, slices.Concat(l.runtime, args)...)
	cmd.Env = slices.Concat(os.Environ(), l.variables, []string{"KVORUM_USER=" + cluster.Application + ":" + cluster.Password})
	return cmd
}

func commandIn(dir string, args ...string) *exec.Cmd {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Dir = dir
	return cmd
}

func run(t *testing.T, dir string, args ...string) {
	t.Helper()
	cluster.Launch(t, commandIn(dir, args...)).Ends(0, "")
}
