package kvorumtest_test

import (
	"context"
	"net"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/leak"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestMain(m *testing.M) { leak.Main(m) }

// testTimeout limits each wait. It is generous because the machine may be busy.
const testTimeout = 2 * time.Minute

func TestExample(test *testing.T) {
	t = test
	ExampleStart()
}

func within(t *testing.T, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	t.Cleanup(cancel)
	return ctx
}

func put(t *testing.T, c *clientv3.Client, value string) {
	t.Helper()
	if _, err := c.Put(within(t, testTimeout), "a", value); err != nil {
		t.Fatalf("put %s: %v", value, err)
	}
}

func want(t *testing.T, c *clientv3.Client, value string) {
	t.Helper()
	r, err := c.Get(within(t, testTimeout), "a")
	if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value {
		t.Errorf("get: %v, %v; want %s", r, err, value)
	}
}

func TestRestart_KeepsDataAndEndpoints(t *testing.T) {
	testenv.Parallel(t)
	c := kvorumtest.Start(t, 1)
	put(t, c.Client(), "1")
	c.Kill(0)
	if conn, err := net.Dial("tcp", strings.TrimPrefix(c.Endpoints()[0], "http://")); err == nil {
		conn.Close()
		t.Error("a member that was killed accepts connections")
	}
	c.Restart(0)
	want(t, c.Client(), "1")
	c.Stop(0)
	c.Restart(0)
	want(t, c.Server(0).Client(), "1")
}

// A partitioned leader cannot write, while the majority elects another one. After Heal it
// follows that one and has lost nothing.
func TestPartition(t *testing.T) {
	testenv.Parallel(t)
	c := kvorumtest.Start(t, 3)
	put(t, c.Client(), "1")
	old := c.Leader()
	c.Partition(old)
	leader := c.Leader()
	if leader == old {
		t.Fatal("a leader without a majority")
	}
	put(t, c.Server(leader).Client(), "2")

	// Clients still reach the partitioned member.
	isolated := c.Server(old).Client()
	if r, err := isolated.Get(within(t, testTimeout), "a", clientv3.WithSerializable()); err != nil || string(r.Kvs[0].Value) != "1" {
		t.Errorf("the partitioned member has %v, %v", r, err)
	}
	if _, err := isolated.Put(within(t, 100*time.Millisecond), "b", "1"); err == nil {
		t.Error("a member without a majority has accepted a put")
	}

	c.Heal()
	want(t, isolated, "2")
}

func TestStart_SeveralClusters(t *testing.T) {
	testenv.Parallel(t)
	var g sync.WaitGroup
	for _, value := range []string{"1", "2"} {
		c := kvorumtest.Start(t, 2)
		put(t, c.Client(), value)
		g.Go(func() { want(t, c.Client(), value) })
	}
	g.Wait()
}

// The log is shown if the test fails, and only then.
func TestStart_LogOfFailedTests(t *testing.T) {
	switch os.Getenv("KVORUMTEST_CHILD") {
	case "fail":
		kvorumtest.Start(t, 1)
		t.Fail()
		return
	case "pass":
		kvorumtest.Start(t, 1)
		return
	}
	for _, outcome := range []string{"pass", "fail"} {
		child := exec.Command(os.Args[0], "-test.run=^TestStart_LogOfFailedTests$")
		child.Env = append(os.Environ(), "KVORUMTEST_CHILD="+outcome)
		out, err := child.CombinedOutput()
		if failed := outcome == "fail"; failed != (err != nil) || failed != strings.Contains(string(out), "ready to serve client requests") {
			t.Errorf("%s: %v\n%s", outcome, err, out)
		}
	}
}
