//go:build process

package bench

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// runBody runs a function as the body of a command, and returns its output.
func runBody(t *testing.T, server *process.Server, body func(*cli.App, *cobra.Command) error) (stdout string, err error) {
	t.Helper()
	a := &cli.App{Called: "kvorum"}
	var out bytes.Buffer
	cmd := &cobra.Command{RunE: func(cmd *cobra.Command, _ []string) error { return body(a, cmd) }}
	a.Register(cmd.PersistentFlags())
	cmd.SetArgs([]string{"--endpoints=" + server.ClientAddr})
	cmd.SetOut(&out)
	cmd.SetErr(&bytes.Buffer{})
	cmd.SilenceErrors, cmd.SilenceUsage = true, true
	err = cmd.ExecuteContext(t.Context())
	return out.String(), err
}

func TestCheck_DeletesItsOwnKeysOnly(t *testing.T) {
	server := process.Start(t, process.Options{})
	run := func(args ...string) (int, string, string) {
		return runCommand(append([]string{"--endpoints=" + server.ClientAddr}, args...)...)
	}

	out, err := runBody(t, server, func(a *cli.App, cmd *cobra.Command) error {
		return perf(a, cmd, perfLoad{callers: 5, rate: 50, duration: time.Second}, "/check/", afterCheck{compact: true, defrag: true})
	})
	for _, want := range []string{
		"Compacting with revision ", "Compacted with revision ", "Defragmenting \"", "Defragmented \"",
		"Throughput ", "Slowest request took ", "Stddev ", // the result depends on the machine
	} {
		if !strings.Contains(out, want) {
			t.Errorf("check perf does not say %q:\n%s", want, out)
		}
	}
	if passed := strings.HasSuffix(out, "\nPASS\n"); passed != (err == nil) {
		t.Errorf("check perf ended with %v after\n%s", err, out)
	}

	out, err = runBody(t, server, func(a *cli.App, cmd *cobra.Command) error {
		return datascale(a, cmd, scaleLoad{callers: 5, keys: 100}, "/check/", afterCheck{})
	})
	if err != nil || !strings.HasPrefix(out, "Start data scale check for work load [100 key-value pairs, 1024 bytes per key-value, 5 concurrent clients].\nPASS: Approximate system memory used : ") {
		t.Errorf("check datascale: %v\n%s", err, out)
	}

	if _, left, _ := run("get", "--prefix", ""); left != "" {
		t.Errorf("the checks have left keys:\n%s", left)
	}
	run("put", "/etcdctl-check-perf/mine", "1")
	if code, _, stderr := run("check", "perf"); code != int(exit.InvalidInput) || !strings.Contains(stderr, "has keys") {
		t.Errorf("a prefix in use: exit code %d, %s", code, stderr)
	}
	if _, left, _ := run("get", "/etcdctl-check-perf/mine"); left == "" {
		t.Error("a check has deleted the key of another client")
	}
}

func TestCheck_DeletesKeysAfterInterrupt(t *testing.T) {
	server := process.Start(t, process.Options{})
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{server.ClientAddr}})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	puts := client.Watch(t.Context(), "/check/", clientv3.WithPrefix(), clientv3.WithRev(1))
	_, err = runBody(t, server, func(a *cli.App, cmd *cobra.Command) error {
		ctx, interrupt := context.WithCancel(cmd.Context())
		defer interrupt()
		go func() {
			<-puts
			interrupt()
		}()
		cmd.SetContext(ctx)
		return perf(a, cmd, perfLoad{callers: 2, rate: 100, duration: time.Hour}, "/check/", afterCheck{})
	})
	if !exit.IsFailure(err) || !strings.Contains(err.Error(), "interrupted") {
		t.Errorf("ended with %v", err)
	}
	if _, left, _ := runCommand("--endpoints="+server.ClientAddr, "get", "--prefix", ""); left != "" {
		t.Errorf("there are keys left:\n%s", left)
	}
}
