package clientcmd

import (
	"strings"
	"testing"
)

func TestBench_RejectsInvalidFlags(t *testing.T) {
	for line, want := range map[string]string{
		"put --clients=0":        "--clients",
		"put --conns=0":          "--conns",
		"put --rate=-1":          "--rate",
		"put --duration=0":       "never end",
		"put --keys=0":           "--keys",
		"put --key-size=16":      "--key-size is 16",
		"put --prefix=":          "--prefix must not be empty",
		"put --value-size=-1":    "--value-size",
		"txn --ops=11 --keys=10": "--ops",
		"mixed --reads=101":      "--reads",
		"range --limit=-1":       "--limit",
		"put a":                  "unknown command",
		"put -w fields":          "fields not supported",
		"put --total=1":          "connection refused",
	} {
		args := append([]string{"bench", "--endpoints=127.0.0.1:1", "--command-timeout=50ms"}, strings.Fields(line)...)
		if code, out, stderr := runCommand("kvorum", "", args...); code == 0 || out != "" || !strings.Contains(stderr, want) {
			t.Errorf("bench %s: exit code %d, %s%s", line, code, out, stderr)
		}
	}
	if code, _, _ := runCommand(Etcdctl, "", "bench", "put"); code == 0 {
		t.Error("etcdctl has no bench")
	}
}
