//go:build process

package client_test

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestFollow_TakesPartInRollouts(t *testing.T) {
	testenv.Full(t)
	cluster, c := start(t)
	kvorum := func(input, line string) (string, error) {
		cmd := exec.Command(process.Binary(t), append(strings.Fields(line), "--user=root:pw", "--endpoints", cluster.Endpoints()[0])...)
		cmd.Stdin = strings.NewReader(input)
		out, err := cmd.CombinedOutput()
		return string(out), err
	}
	must(kvorum("pool: 1", "apply - /c/ --message first"))

	file := filepath.Join(t.TempDir(), "cache")
	var early, late []int // the values that two machines have applied
	canary := must(client.Follow(t.Context(), c, "/c/", &options{
		Machine: "m2", Tags: []string{"canary"}, CacheFile: file,
		Apply: func(v config) error { early = append(early, v.Pool); return nil },
		Health: func(context.Context) error {
			if early[len(early)-1] != 13 {
				return nil
			}
			if got := cachedPool(t, "/c/", file); got != 1 {
				t.Errorf("during a rollout, the cache has %d", got)
			}
			return errors.New("out of connections")
		},
	}))
	other := must(client.Follow(t.Context(), c, "/c/", &options{
		Machine: "m1", Apply: func(v config) error { late = append(late, v.Pool); return nil },
	}))
	awaitReports := func() {
		wait.For(t, "both reports", func() bool { return strings.Count(must(kvorum("", "machines")), " current") == 2 })
	}

	const rollout = "apply - /c/ --message next --stages tag=canary,100% --observe 100ms --show-values"
	for value, want := range map[string]string{"many": "is not a valid int", "13": "out of connections"} {
		awaitReports()
		if out, err := kvorum("pool: "+value, rollout); err == nil || !strings.Contains(out, want) {
			t.Errorf("the rollout of %s: %v\n%s", value, err, out)
		}
		wait.For(t, "the rollback", func() bool { return canary.Get().Pool == 1 })
	}
	awaitReports()
	if out, err := kvorum("pool: 2", rollout); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	wait.For(t, "the release to be cached", func() bool { return cachedPool(t, "/c/", file) == 2 })
	canary.Close()
	other.Close()
	if !slices.Equal(slices.Compact(early), []int{1, 13, 1, 2}) || !slices.Equal(late, []int{1, 2}) {
		t.Errorf("the canary has applied %v, and the other machine %v", early, late)
	}
}
