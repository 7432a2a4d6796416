//go:build process

package bench

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestBench(t *testing.T) {
	testenv.Full(t)
	server := process.Start(t, process.Options{})
	run := func(args ...string) (int, string, string) {
		return runCommand(append([]string{"--endpoints=" + server.ClientAddr}, args...)...)
	}
	keys := func(prefix string) string {
		_, out, _ := run("get", "--prefix", prefix, "--keys-only")
		return out
	}

	// Each workload makes the requested number of requests, and deletes its keys.
	for line, want := range map[string]map[string]int64{
		"put --total=60 --conns=9":                              {"put": 60},
		"get --total=60 --keys=250 --serializable":              {"get": 60},
		"range --total=60 --keys=250 --limit=30":                {"range": 60},
		"range --total=6 --keys=20":                             {"range": 6},
		"txn --total=60 --keys=250 --ops=10":                    {"txn": 60},
		"mixed --total=60 --keys=250 --reads=0":                 {"put": 60},
		"mixed --total=60 --keys=250 --reads=100":               {"get": 60},
		"watch --total=60 --watchers=7 --rate=0":                {"put": 60, "event": 420},
		"lease --total=60 --clients=1":                          {"grant": 30, "revoke": 30},
		"put --total=60 --rate=1000 --duration=10s --clients=2": {"put": 60},
	} {
		code, out, stderr := run(append([]string{"bench", "-w", "json"}, strings.Fields(line)...)...)
		var report benchReport
		if err := json.Unmarshal([]byte(out), &report); code != 0 || err != nil {
			t.Errorf("bench %s: exit code %d, %s%s", line, code, out, stderr)
			continue
		}
		if len(report.Results) != len(want) {
			t.Errorf("bench %s: %+v", line, report.Results)
		}
		for _, k := range report.Results {
			l := k.Latency
			if k.Requests != want[k.Kind] || k.Failed != 0 || k.Rate <= 0 {
				t.Errorf("bench %s: want %d, got %+v", line, want[k.Kind], k)
			}
			if l.Average <= 0 || l.P50 > l.P95 || l.P95 > l.P99 || l.P99 > l.Max {
				t.Errorf("bench %s: latencies out of order: %+v", line, l)
			}
		}
		if left := keys(""); left != "" {
			t.Fatalf("bench %s left behind:\n%s", line, left)
		}
	}
	// Duration and rate are honoured.
	code, out, stderr := run("bench", "put", "--duration=200ms", "--rate=100", "-w", "json")
	var report benchReport
	if err := json.Unmarshal([]byte(out), &report); code != 0 || err != nil {
		t.Errorf("bench put for 200 ms: exit code %d, %s%s", code, out, stderr)
	}
	for _, k := range report.Results {
		if k.Requests > 20 {
			t.Errorf("%d requests in 200 ms, 100 a second", k.Requests)
		}
	}
	if _, out, _ := run("lease", "list"); out != "found 0 leases\n" {
		t.Errorf("bench lease left behind: %s", out)
	}

	// The keys depend on the seed, not on the number of clients.
	chosen := map[string]string{}
	for name, flags := range map[string]string{
		"one":   "--clients=1 --seed=7",
		"many":  "--clients=20 --seed=7",
		"other": "--clients=20 --seed=8",
	} {
		prefix := "bench-" + name + "/"
		run(append([]string{"bench", "put", "--keep", "--total=20", "--keys=100000", "--prefix=" + prefix}, strings.Fields(flags)...)...)
		chosen[name] = strings.ReplaceAll(strings.ReplaceAll(keys(prefix), prefix, ""), "0", "")
	}
	if chosen["one"] == "" || chosen["one"] != chosen["many"] || chosen["one"] == chosen["other"] {
		t.Errorf("the keys do not depend on the seed only:\n%v", chosen)
	}

	// Existing keys are an error, unless --keep is set. They are never deleted.
	before := keys("bench-one/")
	code, _, stderr = run("bench", "put", "--prefix=bench-one/", "--total=1")
	if code != int(exit.InvalidInput) || !strings.Contains(stderr, "20 keys with the prefix") || !strings.Contains(stderr, "kvorum del --prefix") {
		t.Errorf("a prefix in use: exit code %d, %s", code, stderr)
	}
	if code, _, stderr := run("bench", "get", "--prefix=bench-one/", "--total=1", "--keys=10", "--keep"); code != 0 {
		t.Errorf("with --keep: exit code %d, %s", code, stderr)
	}
	after := keys("bench-one/")
	for key := range strings.Lines(before) {
		if !strings.Contains(after, key) {
			t.Errorf("%s is gone", key)
		}
	}

	// Errors are counted by their text, and the exit code is 1.
	code, out, stderr = run("bench", "put", "--total=3", "--value-size=1700000")
	if code != int(exit.Error) || !strings.Contains(out, "3 put failed: etcdserver: request is too large") || !strings.Contains(stderr, "3 of 3 requests failed") {
		t.Errorf("too large: exit code %d, %s%s", code, out, stderr)
	}
	if _, out, _ = run("bench", "put", "--total=3", "-w", "table"); !strings.Contains(out, "│ REQUEST │ COUNT │ PER SECOND │") || !strings.Contains(out, " P50 ") {
		t.Errorf("as a table:\n%s", out)
	}
}

func TestBench_PrintsResultAndDeletesKeysAfterInterrupt(t *testing.T) {
	server := process.Start(t, process.Options{})
	for _, w := range workloads {
		out, err := runBody(t, server, func(a *cli.App, cmd *cobra.Command) error {
			ctx, interrupt := context.WithCancel(cmd.Context())
			defer interrupt()
			cmd.SetContext(ctx)
			start := w.start
			w.start = func(ctx context.Context, b *benchmark) (loadCall, finish, error) {
				call, end, err := start(ctx, b)
				return func(ctx context.Context, r loadRequest) (string, error) {
					if r.Number == 10 {
						interrupt()
					}
					return call(ctx, r)
				}, end, err
			}
			return bench(a, cmd, w, benchOptions{
				clients: 3, conns: 2, rate: 100, duration: time.Hour,
				keys: 100, keySize: 20, valueSize: 20, prefix: "bench/", limit: 10, ops: 2, reads: 50, watchers: 2,
			})
		})
		if !exit.IsFailure(err) || !strings.HasPrefix(err.Error(), "interrupted") || !strings.Contains(out, "average") || strings.Contains(out, "failed") {
			t.Errorf("%s ended with %v and\n%s", w.name, err, out)
		}
		if _, left, _ := runCommand("--endpoints="+server.ClientAddr, "get", "--prefix", ""); left != "" {
			t.Fatalf("%s left behind:\n%s", w.name, left)
		}
	}
}
