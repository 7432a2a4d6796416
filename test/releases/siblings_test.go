package releases

import (
	"context"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A worker is one process of the machine web1. It polls as the libraries do.
type worker struct {
	crash func() // closes its connection
	stop  func() // announces its end

	mu     sync.Mutex
	colour string
}

func (w *worker) serves() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.colour
}

// startWorker returns once the process has content. apply may block, and returns the text of an error.
func startWorker(u cluster.User, host, id string, apply func(colour string) string) *worker {
	ctx, cancel := context.WithCancel(u.T().Context())
	w, ended, started := new(worker), make(chan struct{}), make(chan struct{})
	hasStarted := sync.OnceFunc(func() { close(started) })
	process := url.Values{"host": {host}, "id": {id}, "name": {"worker " + id}}
	query := url.Values{"prefix": {"/c/"}, "machine": {"web1"}, "process": {id}, "wait": {"1"}}
	poll := func(ctx context.Context) cluster.Response {
		return u.With("Kvorum-Process", process.Encode()).With("Prefer", "return=minimal").SendContext(ctx, "POST folder?"+query.Encode(), "")
	}
	go func() {
		defer close(ended)
		defer hasStarted()
		for ctx.Err() == nil {
			r := poll(ctx)
			if token := r.Header.Get("Kvorum-Group"); token != "" {
				process.Set("group", token)
			}
			if r.Status == 200 {
				_, colour, _ := strings.Cut(r.Body, `"colour":"`)
				colour, _, _ = strings.Cut(colour, `"`)
				query.Set("version", r.Field("version"))
				query.Set("error", apply(colour))
				w.mu.Lock()
				w.colour = colour
				w.mu.Unlock()
				hasStarted()
			} else if r.Status != 204 {
				time.Sleep(300 * time.Millisecond)
			}
		}
	}()
	w.crash = func() {
		cancel()
		<-ended
	}
	w.stop = func() {
		w.crash()
		query.Set("stopping", "true")
		poll(u.T().Context())
	}
	u.T().Cleanup(w.crash)
	<-started
	return w
}

func accept(string) string { return "" }

func releaseColour(u cluster.User, colour, flags string) *cluster.Command {
	return u.WithInput("colour: " + colour).Start("apply - /c/ --format yaml --yes --show-values --message test " + flags)
}

// withWorkers runs a test with the release blue, and a proxy for the workers.
func withWorkers(t *testing.T, test func(t *testing.T, c *cluster.Cluster, u cluster.User)) {
	cluster.Virtual(t, cluster.Options{Proxy: true}, func(t *testing.T, c *cluster.Cluster) {
		releaseColour(c.Admin(), "blue", "").Ends(0, "")
		test(t, c, c.Proxy.User())
	})
}

const (
	oneStage  = "--stages 100% --observe 30s"
	noMachine = `"machines":[]`
)

func TestSiblings_ConfirmOnlyWhatAllServe(t *testing.T) {
	for _, flags := range []string{"--wait", "--stages 100% --observe 0s"} {
		withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
			startWorker(u, "host", "fast", accept)
			slow := startWorker(u, "host", "slow", func(string) string {
				time.Sleep(4 * time.Second)
				return ""
			})
			releaseColour(c.Admin(), "red", flags).Ends(0, "")
			if slow.serves() != "red" {
				t.Errorf("%s: the release is confirmed while a worker serves %s", flags, slow.serves())
			}
			if list := u.Send("GET machines?prefix=/c/", "").Body; strings.Count(list, `"machine":`) != 1 || strings.Contains(list, "shared") {
				t.Errorf("the workers are not one machine: %s", list)
			}
		})
	}
}

func TestSiblings_OneFailureEndsARollout(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		startWorker(u, "host", "tolerant", accept)
		startWorker(u, "host", "strict", func(colour string) string { return map[string]string{"red": "too bright"}[colour] })
		releaseColour(c.Admin(), "red", oneStage).Ends(1, "too bright")
		releaseColour(c.Admin(), "red", "--wait").Ends(1, "too bright")
		releaseColour(c.Admin(), "green", oneStage).Ends(0, "")
	})
}

func TestSiblings_RecoverOnlyWhenAllHaveLeftTheCandidate(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		var slowHas atomic.Value
		startWorker(u, "host", "strict", func(colour string) string {
			time.Sleep(100 * time.Millisecond) // its sibling receives the candidate too
			return map[string]string{"red": "too bright"}[colour]
		})
		startWorker(u, "host", "slow", func(colour string) string {
			slowHas.Store(colour)
			if colour == "red" {
				time.Sleep(4 * time.Second)
			}
			return ""
		})
		releaseColour(c.Admin(), "red", oneStage).Ends(1, "Recovered: web1")
		if colour := slowHas.Load(); colour != "blue" {
			t.Errorf("the machine has recovered while a worker has %s", colour)
		}
	})
}

func TestSiblings_CrashUnderACandidateEndsARollout(t *testing.T) {
	for name, crashes := range map[string]int{"one of two": 1, "all": 2} {
		t.Run(name, func(t *testing.T) {
			withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
				workers := []*worker{startWorker(u, "host", "a", accept), startWorker(u, "host", "b", accept)}
				rollout := releaseColour(c.Admin(), "red", "--stages 100% --observe 3s")
				time.Sleep(2 * time.Second)
				for _, w := range workers[:crashes] {
					w.crash()
				}
				startWorker(u, "host", "successor", accept)
				rollout.Ends(1, "crashed")
				releaseColour(c.Admin(), "green", oneStage).Ends(0, "")
			})
		})
	}
}

func TestSiblings_HangDuringAChangeIsReported(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		startWorker(u, "host", "a", accept)
		startWorker(u, "host", "b", func(colour string) string {
			time.Sleep(map[string]time.Duration{"red": 30 * time.Second}[colour])
			return ""
		})
		releaseColour(c.Admin(), "red", "--wait").Ends(1, "worker b has crashed or hangs")
		u.Await("GET machines?prefix=/c/", `"status":"current"`)
	})
}

func TestSiblings_CrashBeforeARolloutIsNoEvidence(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		startWorker(u, "host", "a", accept)
		startWorker(u, "host", "b", accept).crash()
		time.Sleep(100 * time.Millisecond)
		releaseColour(c.Admin(), "red", oneStage).Ends(0, "")
	})
}

func TestSiblings_RecyclingAndProxyRestartsFailNoRollout(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		workers := []*worker{startWorker(u, "host", "a", accept), startWorker(u, "host", "b", accept)}
		rollout := releaseColour(c.Admin(), "red", oneStage)
		for i, id := range strings.Fields("c d e f g h i j") {
			time.Sleep(3 * time.Second)
			if i%3 == 1 { // a worker stops, or starts, before its sibling has reached the new proxy
				c.Proxy.Restart()
			}
			workers[0].stop()
			if i%3 == 2 {
				c.Proxy.Restart()
			}
			workers = append(workers[1:], startWorker(u, "host", id, accept))
		}
		if output := rollout.Ends(0, ""); strings.Contains(output, "restart") {
			t.Errorf("the publisher has seen a restart: %s", output)
		}
		time.Sleep(5 * time.Second)
		workers[0].stop()
		u.Want("GET machines?prefix=/c/", "", 200, `"status":"current"`)
		workers[1].stop()
		u.Want("GET machines?prefix=/c/", "", 200, noMachine)
	})
}

// The new workers reach the restarted proxy before the old ones, which pause between their attempts.
func TestSiblings_WorkersThatStartJustAfterTheirProxyFailNoRollout(t *testing.T) {
	for _, old := range []string{"a", "a b"} {
		withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
			for id := range strings.FieldsSeq(old) {
				startWorker(u, "host", id, accept)
			}
			rollout := releaseColour(c.Admin(), "red", oneStage)
			time.Sleep(3 * time.Second)
			c.Proxy.Restart()
			var starts sync.WaitGroup
			for _, id := range []string{"c", "d"} {
				starts.Go(func() { startWorker(u, "host", id, accept) })
			}
			starts.Wait()
			if output := rollout.Ends(0, ""); strings.Contains(output, "restart") {
				t.Errorf("the publisher has seen a restart: %s", output)
			}
		})
	}
}

func TestSiblings_OneNameOnTwoMachinesIsAConflict(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		startWorker(u, "host", "a", accept)
		startWorker(u, "clone", "b", accept)
		u.Await("GET machines?prefix=/c/", `"shared":true`)
		releaseColour(c.Admin(), "red", oneStage).Ends(1, "")
	})
}

func TestFolderPoll_OmitsUnchangedKeysOnRequest(t *testing.T) {
	withWorkers(t, func(t *testing.T, c *cluster.Cluster, u cluster.User) {
		const poll = "POST folder?prefix=/c/&machine=web1&wait=1&version="
		minimal := u.With("Prefer", "return=minimal")
		version := minimal.Want(poll, "", 200, "blue").Field("version")
		minimal.Want(poll+version, "", 204, "")
		u.Want(poll+version, "", 200, "blue")
		u.Run("put /c/colour red")
		minimal.Want(poll+version, "", 200, "red")
		u.With("Kvorum-Process", "host=web1").Want(poll, "", 400, "Kvorum-Process")
	})
}
