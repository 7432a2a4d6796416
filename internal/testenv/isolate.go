package testenv

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"
)

// isolatedVariable marks the descendants of an isolated test binary, and holds its tier. A test that runs its own
// binary sets that process's environment on purpose.
const isolatedVariable = "TESTENV_ISOLATED"

// foreignPrefixes start the names of variables that configure kvorum, its libraries, or programs that tests run.
var foreignPrefixes = []string{
	"KVORUM_", "ETCD_", "ETCDCTL_", "ETCDUTL_", "AWS_", "CONSUL_", "OTEL_", "GRPC_", "GIT_", "XDG_CONFIG_HOME",
	"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "NOTIFY_SOCKET", "GOGC", "GOMEMLIMIT",
	"NO_COLOR", "COLUMNS", "EDITOR", "VISUAL", "PAGER", "LC_", "LANGUAGE",
}

// stateVariable selects the default location of data directories, and noState is a value that not even root can create.
// Without it, commands would find the members that run on this machine, and some commands would change them.
const stateVariable, noState = "XDG_STATE_HOME", "/proc/no-state"

// caller is the environment before isolate has changed it.
var caller = os.Environ()

func init() {
	if !testing.Testing() {
		return
	}
	registerFlags()
	forbidDNS()
	// Without a test flag, the binary plays another program, as in a script of testscript.
	runsTests := slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.") })
	if runsTests && (os.Getenv(isolatedVariable) == "" || os.Getenv(TierVariable) != "") {
		isolate()
		if selected() == quick {
			debug.SetGCPercent(400) // its heaps are small, so the default collects every few megabytes
		}
	}
}

// isolate makes this process and its children independent of the caller's variables, data directories, time zone, umask,
// ignored signals and terminal.
func isolate() {
	refuseInstalledService()
	setenv(isolatedVariable, cmp.Or(os.Getenv(TierVariable), "quick"))
	for _, variable := range caller {
		name, _, _ := strings.Cut(variable, "=")
		if slices.ContainsFunc(foreignPrefixes, func(prefix string) bool { return strings.HasPrefix(strings.ToUpper(name), prefix) }) {
			os.Unsetenv(name)
		}
	}
	setenv(stateVariable, noState)
	setenv("TZ", "UTC")
	time.Local = time.UTC
	setenv("AWS_EC2_METADATA_DISABLED", "true") // or a client without credentials asks a link-local address for some
	isolateProcess()
}

// refuseInstalledService exits if the tests could change the data of kvorum's systemd service. Where the package is installed,
// commands use that service's directory regardless of stateVariable.
func refuseInstalledService() {
	const unit = "/usr/lib/systemd/system/kvorum.service"
	if _, err := os.Stat(unit); err == nil && os.Geteuid() == 0 {
		fmt.Fprintf(os.Stderr, "as root, the tests could change the data of %s: run them as another user, or in a container\n", unit)
		os.Exit(1)
	}
}

// errDNS is the cause of each failed lookup in a test binary.
var errDNS = errors.New("tests do not query the machine's DNS servers")

// forbidDNS limits the default resolver to the hosts file, so that an example name in a test causes no query and never
// resolves to another machine. A test with its own DNS server uses its own resolver.
func forbidDNS() {
	net.DefaultResolver.PreferGo = true
	net.DefaultResolver.Dial = func(context.Context, string, string) (net.Conn, error) { return nil, errDNS }
}

func setenv(name, value string) {
	if err := os.Setenv(name, value); err != nil {
		panic(err)
	}
}

// MinimalEnviron returns an isolated environment for a child that must not inherit the test's. It has only PATH and the
// given variables, which take precedence in an exec.Cmd.
func MinimalEnviron(variables ...string) []string {
	return append([]string{"PATH=" + os.Getenv("PATH"), stateVariable + "=" + noState}, variables...)
}

// CallerEnviron returns the environment with which the tests were started. The go command needs it, for example to
// download modules through a proxy.
func CallerEnviron() []string { return slices.Clone(caller) }

// CallerGetenv returns a variable of that environment.
func CallerGetenv(name string) string {
	for _, variable := range caller {
		if value, found := strings.CutPrefix(variable, name+"="); found {
			return value
		}
	}
	return ""
}
