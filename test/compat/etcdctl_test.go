//go:build process

package compat

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/cli/clientcmd"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
)

var etcdctlFlag = flag.String("etcdctl", "", "an etcdctl 3.7 to use instead of building one from the module in test/bench/etcd")

// scripts37 are the scripts for etcdctl 3.7, each for a new server.
var scripts37 = []string{"testdata/etcdctl/3.7", "testdata/etcdctl/3.7-auth"}

// TestEtcdctl37 checks that etcdctl 3.7 prints the same with kvorum as with etcd.
func TestEtcdctl37(t *testing.T) {
	path := etcdctl37(t)
	for _, script := range scripts37 {
		runEtcdctl(t, script, "3.7", path)
	}
}

// TestEtcdctl34 does the same with the older version in Debian.
func TestEtcdctl34(t *testing.T) {
	testenv.Campaign(t)
	path := "/usr/bin/etcdctl"
	if _, err := os.Stat(path); err != nil {
		t.Skip("etcdctl 3.4 is not installed: apt-get install etcd-client")
	}
	for _, script := range []string{"testdata/etcdctl/3.4", "testdata/etcdctl/3.4-auth"} {
		runEtcdctl(t, script, "3.4", path)
	}
}

// TestOwnEtcdctl checks that package clientcmd, called as etcdctl, prints the same as
// etcdctl 3.7.
func TestOwnEtcdctl(t *testing.T) {
	testenv.Full(t)
	if rewriting() {
		t.Skip("what etcdctl prints is recorded from etcdctl")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(envSelf, "1")
	for _, script := range scripts37 {
		runEtcdctl(t, script, "3.7", self)
	}
}

// TestEtcdctlThroughAProxy checks that the output is the same through a proxy.
func TestEtcdctlThroughAProxy(t *testing.T) {
	testenv.Full(t)
	if rewriting() {
		t.Skip("what etcdctl prints is recorded from etcdctl")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(envSelf, "1")
	throughProxy := func(server *process.Server) string {
		return proxytest.Start(t, proxy.Options{Endpoints: []string{server.ClientAddr}, Listen: port.Free(t)})
	}
	for _, script := range scripts37 {
		runEtcdctlAt(t, script, "3.7", self, throughProxy)
	}
}

// ownDifferences are command lines that etcdctl rejects, with what package clientcmd prints for them.
var ownDifferences = map[string]*regexp.Regexp{
	`get "" --prefix --count-only`:         regexp.MustCompile(`^3\n$`),
	`get "" --prefix --count-only -w json`: regexp.MustCompile(`"count":3\b`),
}

// envSelf makes this test binary run package clientcmd as etcdctl.
const envSelf = "TEST_PLAYS_ETCDCTL"

func beEtcdctl() int { return clientcmd.Run(context.Background(), clientcmd.New(clientcmd.Etcdctl)) }

func etcdctl37(t *testing.T) string {
	if *etcdctlFlag != "" {
		return *etcdctlFlag
	}
	return buildEtcd(t, "etcdctl")
}

// runEtcdctl runs a script of command lines. The only command is "run": its
// first line contains the arguments, the others are standard input. <lease> is
// replaced by the ID of the last granted lease.
func runEtcdctl(t *testing.T, script, version, path string) {
	t.Helper()
	runEtcdctlAt(t, script, version, path, func(s *process.Server) string { return s.ClientAddr })
}

// runEtcdctlAt does the same with the address that at returns for the server.
func runEtcdctlAt(t *testing.T, script, version, path string, at func(*process.Server) string) {
	if rewriting() && !process.Reference() {
		t.Fatal("responses are recorded from a real etcd: set -server")
	}
	out, err := etcdctl(path, "version").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "API version: "+version) {
		t.Fatalf("%s is not etcdctl %s: %s (%v)", path, version, out, err)
	}
	server := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	endpoint := at(server)
	lease := ""
	datadriven.RunTest(t, script, func(t *testing.T, d *datadriven.TestData) string {
		if d.Cmd != "run" {
			d.Fatalf(t, "unknown command %q", d.Cmd)
		}
		line, stdin, _ := strings.Cut(d.Input, "\n")
		cmd := etcdctl(path, append([]string{"--endpoints=" + endpoint}, arguments(strings.ReplaceAll(line, "<lease>", lease))...)...)
		var stdout, stderr bytes.Buffer
		cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(strings.ReplaceAll(stdin, "<empty>", "")), &stdout, &stderr
		err := cmd.Run()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			d.Fatalf(t, "%v", err)
		}
		response := stdout.String()
		if want := ownDifferences[line]; want != nil && os.Getenv(envSelf) != "" {
			if err != nil || !want.MatchString(response) {
				d.Fatalf(t, "got %q (%v), want %s", response, err, want)
			}
			return d.Expected
		}
		if granted := grantedLease.FindStringSubmatch(response); granted != nil {
			lease = granted[1]
		}
		if strings.HasSuffix(line, "protobuf") {
			var r pb.RangeResponse // the scripts use this format for ranges only
			if err := proto.Unmarshal(stdout.Bytes(), &r); err != nil {
				d.Fatalf(t, "%v", err)
			}
			response = render(&r)
		}
		if response != "" && !strings.HasSuffix(response, "\n") {
			response += "<no newline>\n"
		}
		// The rest of standard error is not compared: programs do not depend on
		// it.
		for line := range strings.Lines(stderr.String()) {
			if strings.HasPrefix(line, "Error:") {
				response += line
			}
		}
		if code := cmd.ProcessState.ExitCode(); code != 0 {
			response += fmt.Sprintf("exit code %d\n", code)
		}
		return normaliseCommand(strings.ReplaceAll(response, endpoint, server.ClientAddr), server)
	})
}

func etcdctl(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_API=3")
	return cmd
}

func arguments(line string) []string {
	words := strings.Fields(line)
	for i, word := range words {
		if word == `""` {
			words[i] = ""
		}
	}
	return words
}

var (
	grantedLease = regexp.MustCompile(`^lease ([0-9a-f]{16}) granted`)

	decimalIDs = regexp.MustCompile(`("?(?:cluster_id|member_id|raft_term|raftTerm|raftIndex|raftAppliedIndex|leader|dbSize|dbSizeInUse|hash|ID|id|ClusterID|MemberID|RaftTerm|RaftIndex|RaftAppliedIndex|Leader|DBSize|DBSizeInUse|Hash)"? ?: ?)[1-9]\d*`)
	hexIDs     = regexp.MustCompile(`\b[0-9a-f]{12,16}\b`)
	remaining  = regexp.MustCompile(`("(?:TTL|ttl)" ?: ?)9\d\d\b`) // of a lease of 1000 seconds
	durations  = regexp.MustCompile(`\b\d+(\.\d+)?(ms|µs|s)\b`)
	statusLine = regexp.MustCompile(`(?m)^(CLIENT|http://CLIENT), ID, (.*)$`)
	hashLine   = regexp.MustCompile(`(?m)^CLIENT, \d+(, |$)`)
	numbers    = regexp.MustCompile(`\b\d+(\.\d+)? ?([kMG]i?B|%)|\b\d+\b`)
)

func normaliseCommand(response string, server *process.Server) string {
	response = strings.ReplaceAll(response, server.ClientAddr, "CLIENT")
	response = strings.ReplaceAll(response, server.PeerAddr, "PEER")
	response = decimalIDs.ReplaceAllString(response, "${1}#")
	response = hexIDs.ReplaceAllString(response, "ID")
	response = remaining.ReplaceAllString(response, "${1}#")
	response = durations.ReplaceAllString(response, "TIME")
	response = hashLine.ReplaceAllString(response, "CLIENT, HASH${1}")
	return statusLine.ReplaceAllStringFunc(response, func(line string) string {
		// Sizes, terms and indexes differ from run to run, versions do not.
		parts := strings.Split(line, ", ")
		for i := range parts {
			if i > 1 && !strings.Contains(parts[i], "3.") {
				parts[i] = numbers.ReplaceAllString(parts[i], "#")
			}
		}
		return strings.Join(parts, ", ")
	})
}
