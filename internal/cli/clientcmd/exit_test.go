package clientcmd

import (
	"bytes"
	"context"
	"strings"
	"testing"
)

// runCommand executes a command line in this process.
func runCommand(called, stdin string, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	root := New(called)
	root.SetArgs(args)
	root.SetIn(strings.NewReader(stdin))
	root.SetOut(&out)
	root.SetErr(&errs)
	code = Run(context.Background(), root)
	return code, out.String(), errs.String()
}

func TestExitCodes(t *testing.T) {
	for _, test := range []struct {
		line            string
		stdin           string
		kvorum, etcdctl int
	}{
		{line: "version", kvorum: 0, etcdctl: 0},
		{line: "nosuch", kvorum: 128, etcdctl: 1},
		{line: "get a --nosuch", kvorum: 128, etcdctl: 1},
		{line: "get", kvorum: 128, etcdctl: 128},
		{line: "put a b --lease=zz", kvorum: 128, etcdctl: 128},
		{line: "get a --order=up", kvorum: 4, etcdctl: 4},
		{line: "get a -w yaml", kvorum: 4, etcdctl: 4},
		{line: "compaction x", kvorum: 1, etcdctl: 1},
		{line: "txn", stdin: "nonsense\n\n\n\n", kvorum: 3, etcdctl: 3},
		{line: "txn", stdin: "\n", kvorum: 3, etcdctl: 3},
		{line: "get a --endpoints=127.0.0.1:1 --command-timeout=50ms", kvorum: 2, etcdctl: 1},
		{line: "endpoint health --endpoints=127.0.0.1:1 --command-timeout=50ms", kvorum: 1, etcdctl: 1},
		{line: "endpoint status --endpoints=127.0.0.1:1 --command-timeout=50ms", kvorum: 2, etcdctl: 1},
		{line: "get a --cacert=/no/such/file", kvorum: 128, etcdctl: 128},
	} {
		for called, want := range map[string]int{"kvorum": test.kvorum, Etcdctl: test.etcdctl} {
			args := strings.Fields(test.line)
			if !strings.Contains(test.line, "--endpoints") {
				args = append(args, "--endpoints=127.0.0.1:1") // a server of this machine may use the default
			}
			code, _, stderr := runCommand(called, test.stdin, args...)
			if code != want {
				t.Errorf("%s %s: exit code %d, want %d (%s)", called, test.line, code, want, stderr)
			}
			if code != 0 && !strings.HasPrefix(stderr, "Error: ") && !strings.HasPrefix(stderr, "Failed ") &&
				!strings.Contains(stderr, "is unhealthy") {
				t.Errorf("%s %s: prints no error: %q", called, test.line, stderr)
			}
		}
	}
}

// The codes are those of etcdutl 3.7.3, except that it ignores unknown subcommands.
func TestExitCodes_Etcdutl(t *testing.T) {
	for line, want := range map[string]int{
		"nosuch": 1, "version --nosuch": 1, "completion": 1, "hashkv": 1, "hashkv nofile": 1, "migrate": 1,
		"migrate --data-dir=x --target-version=x": 128, "migrate --data-dir=x --target-version=3.7": 1,
		"snapshot status": 128, "snapshot status nofile": 1, "snapshot": 0, "version": 0, "snapshot nosuch": 1,
	} {
		if code, _, stderr := runCommand(Etcdutl, "", strings.Fields(line)...); code != want {
			t.Errorf("%s: exit code %d, want %d (%s)", line, code, want, stderr)
		}
	}
}
