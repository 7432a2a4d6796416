//go:build process

package crash

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	mathrand "math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// newSecret returns a value that compression leaves mostly unchanged.
func newSecret() string { return rand.Text() + rand.Text() + rand.Text() }

// filesWith returns the files below a directory that contain any part of a secret.
func filesWith(t *testing.T, dir, secret string) (found []string) {
	t.Helper()
	const partBytes = 13
	must(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var content []byte
		if err == nil && e.Type().IsRegular() && e.Name() != "reserve" {
			content, err = os.ReadFile(path)
		}
		for part := range slices.Chunk([]byte(secret), partBytes) {
			if bytes.Contains(content, part) {
				found = append(found, path)
				break
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the server has just deleted it
			return nil
		}
		return err
	}))
	return found
}

// awaitSecret waits until a secret is in a file with a suffix.
func awaitSecret(t *testing.T, dir, secret, suffix string) {
	t.Helper()
	wait.For(t, fmt.Sprintf("the secret in a %s file of %s", suffix, dir), func() bool {
		return slices.ContainsFunc(filesWith(t, dir, secret), func(path string) bool {
			return strings.HasSuffix(path, suffix)
		})
	})
}

func wantNoSecret(t *testing.T, dir, secret string) {
	t.Helper()
	if found := filesWith(t, dir, secret); len(found) > 0 {
		t.Errorf("the secret remains in %v", found)
	}
}

// scrubWhenReady runs a scrub, and repeats it while a busy machine makes a member look unhealthy.
func scrubWhenReady(t *testing.T, try func() (string, error)) (out string) {
	t.Helper()
	wait.For(t, "a scrub", func() bool {
		var err error
		if out, err = try(); err != nil {
			t.Logf("scrub: %v: %s", err, out)
		}
		return err == nil
	})
	return out
}

func TestScrub_RemovesASecretFromAllMembers(t *testing.T) {
	testenv.Full(t)
	hosts := trustCluster(t, "--audit-log writes", "m1", "m2", "witness")
	m1, m2, ca := hosts[0], hosts[1], hosts[0].file("ca.crt")
	spare, follower := newTrustHost(t, "spare"), newTrustHost(t, "follower")
	spare.serve("--spare 1h " + m1.joinFlags())
	follower.serve("--follow-user root --follow-password secret --follow " + m1.url() + " --follow-cacert " + ca)
	proxy := m2.startProxy("")
	throughProxy := fmt.Sprintf("kvorum --command-timeout 30s --dial-timeout 30s --cacert %s --endpoints %s "+
		"--insecure-skip-tls-verify", ca, proxy.url())
	scrub := func(client string) string {
		return scrubWhenReady(t, func() (string, error) { return m1.try(client + " --user root:secret scrub") })
	}
	m1.admin("user add bob:secret")
	m1.admin("user grant-role bob system:maintain")
	m1.fails(m1.client()+" --user bob:secret scrub", "permission denied")
	m1.fails(throughProxy+" scrub", "user name is empty")

	deleted, overwritten, kept := newSecret(), newSecret(), newSecret()
	m1.admin("put deleted " + deleted)
	m1.admin("put overwritten " + overwritten)
	m1.admin("put kept " + kept)
	m1.admin("del deleted")
	m1.admin("put overwritten new")
	awaitRead := func(key, want string) {
		wait.For(t, "the following cluster", func() bool {
			out, _ := follower.try(follower.client() + " --user root:secret get " + key)
			return strings.Contains(out, want)
		})
	}
	awaitRead("overwritten", "new")

	// History that is not compacted stays, and the scrub moves it from the log to the storage engine.
	all := append(hosts, spare, follower)
	for _, h := range all[:4] {
		awaitSecret(t, h.home, deleted, ".wal")
	}
	out := scrub(throughProxy)
	scrub(follower.client())
	for _, h := range []*trustHost{m1, m2, spare, follower} {
		awaitSecret(t, h.home, deleted, ".sst")
		awaitSecret(t, h.home, overwritten, ".sst")
	}

	stop := steadyLoad(t, hosts[:2], clientv3.Config{TLS: clientTLS(t, ca, ""), Username: "root", Password: "secret"})
	m1.admin(strings.TrimPrefix(printed(t, out, "kvorum compaction"), "kvorum "))
	aside := filepath.Join(spare.home, "kvorum", "spare", "table.damaged")
	must(t, os.Mkdir(aside, 0o700))
	out = scrub(throughProxy)
	stop()
	for _, want := range []string{"member m1", "member m2", "member witness", aside + " on member spare", "blocks"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	awaitRead("overwritten --rev 3", "compacted")
	if out := scrub(follower.client()); !strings.Contains(out, "the source cluster at "+m1.url()) {
		t.Errorf("the following cluster does not name its source:\n%s", out)
	}
	for _, h := range all {
		wantNoSecret(t, h.home, deleted)
		wantNoSecret(t, h.home, overwritten)
	}
	awaitRead("kept", kept)
	if out := m2.admin("get kept"); !strings.Contains(out, kept) {
		t.Errorf("the value that was not deleted is %q", out)
	}

	spare.Kill()
	m1.fails(m1.client()+" --user root:secret scrub", "member spare: it does not respond")
	wait.For(t, "the scrub in the audit log", func() bool {
		text, _ := os.ReadFile(filepath.Join(m1.home, "kvorum", "m1", "audit.log"))
		return slices.ContainsFunc(strings.Split(string(text), "\n"), func(line string) bool {
			return strings.Contains(line, "POST /api/v1/scrub") && strings.Contains(line, `"root"`)
		})
	})
}

// Members are killed during scrubs, while clients write. Afterwards, repair and recovery work on the scrubbed files.
func TestScrub_SurvivesKills(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	c, witness := newWitnessCluster(t)
	first, second := c.members[0], c.members[1]
	all := []*clusterMember{first, second, witness}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	w := &steadyWrites{t: t}
	w.start(ctx, "a", c.c)
	scrub := func() (string, error) {
		out, err := exec.CommandContext(t.Context(), kvorum, "--endpoints", first.addr+","+second.addr, "scrub").
			CombinedOutput()
		return string(out), err
	}
	const began = "scrubbing the files"

	for round := range testenv.CampaignSize(6, 100) {
		secret, victim := newSecret(), all[round%len(all)]
		must(t, insist(t, func() error { _, err := c.c.Put(ctx, "secret", secret); return err }))
		for _, m := range all {
			awaitSecret(t, m.dir, secret, "")
		}
		must(t, insist(t, func() error {
			r, err := c.c.Put(ctx, "secret", "replaced")
			if err == nil {
				_, err = c.c.Compact(ctx, r.Header.Revision)
			}
			return err
		}))

		before, killed := strings.Count(victim.Log.String(), began), make(chan struct{})
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			for ctx.Err() == nil {
				select {
				case <-killed:
					return
				default:
					_, _ = scrub() // it may end before the kill, fail, or be refused
				}
			}
		}()
		wait.For(t, "the scrub to begin", func() bool { return strings.Count(victim.Log.String(), began) > before })
		time.Sleep(mathrand.N(50 * time.Millisecond)) // chooses the step; any is correct
		victim.Kill()
		close(killed)
		w.more()
		if victim == witness {
			c.joinWitness(witness, first)
		} else {
			c.join(victim)
		}
		<-ended
		scrubWhenReady(t, scrub)
		for _, m := range all {
			wantNoSecret(t, m.dir, secret)
		}
	}
	stop()
	w.check(c)

	scrubWhenReady(t, scrub) // the log now contains no entry
	second.Kill()
	must(t, os.RemoveAll(filepath.Join(second.dir, "table")))
	c.join(second)
	c.wantRepaired(t, second, nil)
	c.wantEqual()

	first.Kill()
	recovered := &cluster{t: t}
	m := recovered.newMember()
	run(t, kvorum, "recover", first.dir, "--data-dir", m.dir)
	recovered.join(m)
	recovered.ready()
	recovered.wantKeys(w.acks)
}
