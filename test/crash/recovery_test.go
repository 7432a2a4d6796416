//go:build process

package crash

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/kvorum/kvorum/internal/testenv"
)

// unflushedFlags keep all writes of a test out of the table, so that a restart replays them.
var unflushedFlags = []string{"--heartbeat-interval=50", "--election-timeout=500"}

// fillLog writes enough for a replay to take a while.
func fillLog(t *testing.T, c *clientv3.Client) {
	t.Helper()
	var g errgroup.Group
	for writer := range 20 {
		g.Go(func() error {
			for i := range 10 {
				var puts []clientv3.Op
				for j := range 100 {
					puts = append(puts, clientv3.OpPut(fmt.Sprint("/fill/", writer, "/", i, "/", j), "v"))
				}
				if err := insist(t, func() error { _, err := c.Txn(t.Context()).Then(puts...).Commit(); return err }); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
}

// firstResponse retries a request until the server responds, and returns status and body.
func firstResponse(ctx context.Context, method, url, body string) string {
	for ctx.Err() == nil {
		request, _ := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
		request.Header.Set("Kvorum-Current", "false")
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		text, _ := io.ReadAll(response.Body)
		response.Body.Close()
		if response.StatusCode != http.StatusServiceUnavailable {
			return fmt.Sprint(response.StatusCode, " ", string(text))
		}
	}
	return ctx.Err().Error()
}

// readers are the requests that read without a barrier. The key /k is "L2s=" in base64.
var readers = []struct{ method, path, body string }{
	{"GET", "/v2/keys/k", ""},
	{"POST", "/v3/kv/range", `{"key":"L2s=","serializable":true}`},
	{"POST", "/v3/maintenance/status", `{}`},
	{"GET", "/api/v1/keys?prefix=/k", ""},
}

// restartAlone kills all members, starts the first one, and passes check its first response to each reader.
func restartAlone(t *testing.T, c *cluster, check func(path, response string)) {
	t.Helper()
	for _, m := range c.members {
		m.Kill()
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var requests sync.WaitGroup
	defer requests.Wait()
	for _, r := range readers {
		url := c.members[0].site.url() + r.path
		requests.Go(func() { check(r.path, firstResponse(ctx, r.method, url, r.body)) })
	}
	c.start(c.members[0], "new")
}

func TestRestart_NeverServesThePast(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			c := newCluster(t, size, unflushedFlags)
			m := c.members[0]
			fillLog(t, m.client)
			put, err := m.client.Put(t.Context(), "/k", "new")
			if err != nil {
				t.Fatal(err)
			}
			revision := put.Header.Revision
			restartAlone(t, c, func(path, response string) {
				if !strings.HasPrefix(response, "200") || !strings.Contains(response, fmt.Sprint(revision)) {
					t.Errorf("%s does not have revision %d: %s", path, revision, response)
				}
			})

			m.Kill()
			watch := m.site.client(t)
			c.start(m, "new")
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			if created := <-watch.Watch(ctx, "/k", clientv3.WithCreatedNotify()); created.Header.GetRevision() != revision {
				t.Errorf("a new watch starts at revision %d, want %d", created.Header.GetRevision(), revision)
			}
		})
	}
}

func TestRestart_KeepsAuthenticationOn(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := newCluster(t, 3, unflushedFlags)
	admin, ctx := c.members[0].client, t.Context()
	if _, err := admin.Put(ctx, "/k", "secret"); err != nil {
		t.Fatal(err)
	}
	fillLog(t, admin)
	if _, err := admin.UserAdd(ctx, "root", "password"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.UserGrantRole(ctx, "root", "root"); err != nil {
		t.Fatal(err)
	}
	if _, err := admin.AuthEnable(ctx); err != nil {
		t.Fatal(err)
	}
	restartAlone(t, c, func(path, response string) {
		if !strings.HasPrefix(response, "400") && !strings.HasPrefix(response, "401") {
			t.Errorf("%s without a login: %s", path, response)
		}
	})
}

func TestLateInitialMember_ServesNothingBeforeItHasCaughtUp(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := &cluster{t: t, flags: unflushedFlags}
	for range 3 {
		c.newMember()
	}
	first, late := c.members[0], c.members[2]
	c.start(first, "new")
	c.start(c.members[1], "new")
	first.ready(t, first.client)
	fillLog(t, first.client)
	if _, err := first.client.Put(t.Context(), "/k", "new"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	c.start(late, "new")
	if response := firstResponse(ctx, "GET", late.site.url()+"/v2/keys/k", ""); !strings.Contains(response, `"value":"new"`) {
		t.Errorf("the first response is %s", response)
	}
}
