package kvorumtest_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// A spare is also a read replica: any client may send it serializable gets, but nothing else.
func TestSpare_AnswersSerializableGets(t *testing.T) {
	testenv.Parallel(t)
	c := kvorumtest.Start(t, 1)
	spare, err := kvorum.Start(context.Background(), kvorum.Config{
		Name: "spare", DataDir: t.TempDir(), Join: c.Endpoints(), Flags: []string{"--spare=24h", "--unsafe-no-fsync"},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer spare.Close()
	<-spare.Ready()
	client, err := clientv3.New(clientv3.Config{Endpoints: spare.ClientURLs(), Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	put(t, c.Client(), "1")
	wait.For(t, "the spare to have the put", func() bool {
		r, err := client.Get(within(t, testTimeout), "a", clientv3.WithSerializable())
		if err != nil {
			t.Fatal(err)
		}
		return len(r.Kvs) == 1 && string(r.Kvs[0].Value) == "1"
	})
	if _, err := client.Get(within(t, testTimeout), "a"); err == nil || err.Error() != fault.LearnerUnsupported.Text {
		t.Errorf("a linearizable get: %v", err)
	}
	if r := <-client.Watch(within(t, testTimeout), "a"); r.Err() == nil {
		t.Errorf("a watch: %v", r)
	}
}

// After a compaction has made space, writes are accepted without "alarm disarm".
func TestAlarm_EndsWithItsCause(t *testing.T) {
	testenv.Parallel(t)
	c := kvorumtest.Start(t, 1, "--quota-backend-bytes=1MiB")
	value := strings.Repeat("x", 10_000)
	alarmed := func() bool {
		r, err := c.Client().AlarmList(within(t, testTimeout))
		return err == nil && len(r.Alarms) > 0
	}
	var revision int64
	for {
		r, err := c.Client().Put(within(t, testTimeout), "a", value)
		if err != nil {
			break
		}
		revision = r.Header.Revision
	}
	if !alarmed() {
		t.Fatal("no alarm")
	}
	wait.For(t, "the leader to announce it", func() bool {
		r, err := http.Get(c.Endpoints()[0] + "/api/v1/cluster")
		if err != nil {
			return false
		}
		defer r.Body.Close()
		status, _ := io.ReadAll(r.Body)
		return strings.Contains(string(status), `"action":"clear-alarm"`)
	})
	if _, err := c.Client().Compact(within(t, testTimeout), revision); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the alarm to be cleared", func() bool { return !alarmed() })
	put(t, c.Client(), "1")
}
