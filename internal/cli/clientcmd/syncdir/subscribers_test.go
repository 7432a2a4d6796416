package syncdir

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/poll"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/testenv/memstore"
)

// A site is a store that can be replaced, and one machine that follows the key /c/a in it.
type site struct {
	publisher.Folder
	t       *testing.T
	current atomic.Pointer[generation]
	kind    string        // its key in subscribers
	value   func() string // what the machine uses; empty without the key

	healthWait time.Duration // of the next sync; 0: the default

	start func()           // starts another process of the machine, to which value and stop then refer
	stop  func(crash bool) // ends it
}

// A generation is one store of a site, with what a server keeps in memory.
type generation struct {
	*memstore.Store
	history lineage.ID
	polls   *poll.Polls
	ctx     context.Context
	stop    context.CancelFunc
}

// dead is a key of the context of a process. Its value is an *atomic.Bool that is set when the process is killed.
type dead struct{}

func (s *site) Invoke(ctx context.Context, method string, in, out any, o ...grpc.CallOption) error {
	if isDead, ok := ctx.Value(dead{}).(*atomic.Bool); ok && isDead.Load() {
		return errors.New("the process is dead")
	}
	g := s.current.Load()
	if r, ok := out.(*pb.StatusResponse); ok {
		defer lineage.AddToStatus(r, lineage.Lineage{ID: g.history})
	}
	return g.Conn.Invoke(ctx, method, in, out, o...)
}

func (s *site) NewStream(ctx context.Context, d *grpc.StreamDesc, method string, o ...grpc.CallOption) (grpc.ClientStream, error) {
	g := s.current.Load()
	return g.Conn.NewStream(g.limit(ctx), d, method, o...)
}

// limit returns a context that also ends when the store is replaced.
func (g *generation) limit(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	context.AfterFunc(g.ctx, cancel)
	return ctx
}

// replace starts another store, in which /c/a has a value unless that is empty, and other keys were written afterwards.
func (s *site) replace(value string, writes int) {
	g := &generation{Store: memstore.New(s.t), history: lineage.ID{1}, polls: poll.NewPolls(route.Host{}, 1<<20)}
	g.ctx, g.stop = context.WithCancel(s.t.Context())
	if value != "" {
		g.Write(txn.Put("/c/a", []byte(value), 0))
	}
	for range writes {
		g.Write(txn.Put("/other", nil, 0))
	}
	if old := s.current.Load(); old != nil {
		g.history[0] += old.history[0]
		defer old.stop()
	}
	s.current.Store(g)
}

// interrupt ends all watches, and calls a function before they can begin again.
func (s *site) interrupt(meanwhile func()) {
	old := s.current.Load()
	g := &generation{Store: old.Store, history: old.history, polls: old.polls}
	g.ctx, g.stop = context.WithCancel(s.t.Context())
	old.stop()
	synctest.Wait()
	meanwhile()
	s.current.Store(g)
}

func (s *site) write(op txn.Op) { s.current.Load().Write(op) }

// rollOut tries a value on the machine, and returns a function that waits for the result.
func (s *site) rollOut(value string, observe time.Duration) func() error {
	r, err := s.Store.KV.Range(s.t.Context(), txn.Prefix("/c/a"))
	must(s.t, err)
	change := plan.Change{Key: "/c/a", Value: []byte(value)}
	if len(r.Kvs) > 0 {
		change.Revision = r.Kvs[0].ModRevision
	}
	p := publisher.Proposal{Changes: []plan.Change{change}, Revision: r.Header.Revision, Message: "why", Limit: time.Minute}
	p.Stages, err = publisher.ParseStages("1", observe)
	must(s.t, err)
	done := make(chan error, 1)
	go func() {
		_, err := s.Publish(s.t.Context(), p)
		done <- err
	}()
	return func() error { return <-done }
}

// add publishes a release that adds keys to a folder.
func (s *site) add(prefix string, names ...string) {
	stored, err := s.Store.KV.Range(s.t.Context(), txn.Prefix(prefix))
	must(s.t, err)
	f, p := s.Folder, publisher.Proposal{Revision: stored.Header.Revision, Message: "why"}
	f.Prefix = prefix
	for _, name := range names {
		p.Changes = append(p.Changes, plan.Change{Key: prefix + name, Value: []byte(name)})
	}
	_, err = f.Publish(s.t.Context(), p)
	must(s.t, err)
}

// loseRelease gives the machine a release of three keys, and then a new store that has only one of them.
func (s *site) loseRelease() {
	s.add("/c/", "b", "c")
	s.want(2*time.Second, "good", false)
	s.replace("stray", 0)
	s.want(time.Minute+time.Second/2, "good", true)
}

// want waits, and checks the machine's value and whether its report has an error.
func (s *site) want(after time.Duration, value string, failed bool) {
	s.t.Helper()
	time.Sleep(after)
	synctest.Wait()
	roster, err := machines.Client{Store: s.Store, Timeout: s.Timeout}.Roster(s.t.Context(), s.Prefix)
	must(s.t, err)
	if all := roster.Machines(); s.value() != value || len(all) != 1 || (all[0].Error != "") != failed {
		s.t.Fatalf("the machine has %q and reports %+v; want %q, failed: %v", s.value(), all, value, failed)
	}
}

// restartTime is how long restart takes.
const restartTime = 6 * time.Second

// restart ends the machine's process after a while, and soon starts another.
func (s *site) restart(crash bool) {
	time.Sleep(restartTime / 2)
	s.stop(crash)
	time.Sleep(restartTime / 2)
	s.start()
}

func (s *site) wantFailure(err error, reason string, state publisher.RecoveryState) {
	s.t.Helper()
	failed, ok := errors.AsType[*publisher.RolloutError](err)
	if !ok || !strings.Contains(failed.Release.Reason, reason) || len(failed.Recoveries) != 1 || failed.Recoveries[0].State != state {
		s.t.Fatalf("the rollout has ended with %v: %#v; want %q and %s", err, failed, reason, state)
	}
}

const siteHealthTimeout = 20 * time.Second

// health returns the health check of the process to which value refers.
func (s *site) health() func(context.Context) error {
	value, checks := s.value, map[string]int{}
	return func(ctx context.Context) error {
		checks[value()]++
		switch value() {
		case "flapping":
			if checks["flapping"]%3 == 0 {
				return errors.New("a is briefly down")
			}
		case "starting":
			if checks["starting"] == 1 {
				return errors.New("a is still starting")
			}
		case "slow":
			if checks["slow"] < 100 {
				return errors.New("a is still starting")
			}
		case "sick":
			return errors.New("a is sick")
		case "hanging":
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	}
}

// inMemory makes the machine a program, and returns the function that gives it a content.
func (s *site) inMemory() func(context.Context, release.Content) error {
	var value atomic.Value
	value.Store("")
	s.value = func() string { return value.Load().(string) }
	return func(_ context.Context, c release.Content) error {
		value.Store(string(c.Keys["a"]))
		return nil
	}
}

// subscribers are the kinds of machine. Each sets site.value, and returns the function that runs it.
var subscribers = map[string]func(*site) func(context.Context){
	"sync": func(s *site) func(context.Context) {
		dir := s.t.TempDir()
		s.value = func() string {
			value, _ := os.ReadFile(filepath.Join(dir, "a"))
			return string(value)
		}
		sy := &syncer{cmd: &cobra.Command{}, options: options{report: true, machine: "m", health: "below", timeout: siteHealthTimeout}}
		sy.healthWait = cmp.Or(s.healthWait, healthGrace)
		sy.cmd.SetErr(io.Discard)
		sy.shell = &shell{output: io.Discard, logf: sy.logf}
		must(s.t, sy.configure([]string{s.Prefix, dir}))
		sy.vault.Dirs = []string{s.t.TempDir()}
		sy.subscriber.Targets[0].Health = s.health() // a process would run in real time
		sy.subscriber.Targets[0].Name = "etc"        // as if each process had its own disk
		must(s.t, sy.subscriber.Prepare())
		return func(ctx context.Context) { _ = sy.subscriber.Run(ctx, s.Store, s.Timeout) }
	},
	"Follow": func(s *site) func(context.Context) {
		apply := s.inMemory()
		h := subscriber.Handler{Apply: apply, Health: s.health(), HealthTimeout: siteHealthTimeout}
		return func(ctx context.Context) { _ = subscriber.Follow(ctx, s.Folder.Folder, release.Machine{Name: "m"}, h) }
	},
	"poll": func(s *site) func(context.Context) {
		apply, health := s.inMemory(), s.health()
		return func(ctx context.Context) {
			p := poll.Poll{Machine: release.Machine{Name: "m"}, Process: rand.Text(), Wait: time.Second}
			defer func() {
				p.Stopping = true
				_, _ = s.current.Load().polls.Do(context.WithoutCancel(ctx), s.Folder.Folder, p)
			}()
			var kept release.Content // the last content that was not a candidate
			var keptVersion string
			for ctx.Err() == nil {
				g := s.current.Load()
				response, err := g.polls.Do(g.limit(ctx), s.Folder.Folder, p)
				c, version := response.Content, response.Version
				if e, ok := errors.AsType[*kvstore.Error](err); ok && e.Status == http.StatusConflict {
					c, version, err = kept, keptVersion, nil
				}
				if err != nil {
					time.Sleep(time.Second / 10)
					continue
				}
				if !c.Candidate {
					kept, keptVersion = c, version
				}
				checking, cancel := context.WithTimeout(ctx, 3*time.Second) // a program must poll again within 6 s
				p.Version, p.Error = version, ""
				if err := cmp.Or(apply(ctx, c), health(checking)); err != nil {
					p.Error = err.Error()
				}
				p.Broken = p.Error != "" // apply never fails
				cancel()
			}
		}
	},
}

// scenarios begin with a machine that has the value "good", which has replaced "old".
var scenarios = map[string]func(*testing.T, *site){
	"a deletion empties the folder": func(t *testing.T, s *site) {
		s.write(txn.Delete("/c/a"))
		s.want(time.Second, "", false)
	},
	"so does one during an outage": func(t *testing.T, s *site) {
		s.interrupt(func() { s.write(txn.Delete("/c/a")) })
		s.want(5*time.Second, "", false)
	},
	"an empty store does not": func(t *testing.T, s *site) {
		s.replace("", 0)
		s.want(time.Minute+time.Second/2, "good", true)
		s.write(txn.Put("/c/a", []byte("new"), 0))
		s.want(2*time.Second, "new", false)
		s.write(txn.Delete("/c/a"))
		s.want(time.Second, "", false)
	},
	"nor does a candidate that is withdrawn there": func(t *testing.T, s *site) {
		s.replace("", 0)
		s.want(time.Minute+time.Second/2, "good", true)
		if s.rollOut("sick", 5*time.Second)() == nil {
			t.Error("the candidate was promoted")
		}
		s.want(2*time.Second, "good", true)
		must(t, s.rollOut("new", 5*time.Second)())
		s.want(2*time.Second, "new", false)
	},
	"a release outlasts stray writes to an empty store, until most keys are back": func(t *testing.T, s *site) {
		s.loseRelease()
		s.write(txn.Put("/c/b", nil, 0))
		s.want(2*time.Second, "stray", false)
	},
	"or until the store has a release, which a failed rollout is not": func(t *testing.T, s *site) {
		s.loseRelease()
		if s.rollOut("sick", 5*time.Second)() == nil {
			t.Error("the candidate was promoted")
		}
		s.want(2*time.Second, "good", true)
		must(t, s.rollOut("new", 5*time.Second)())
		s.want(2*time.Second, "new", false)
	},
	"nor is the release of a subfolder": func(t *testing.T, s *site) {
		s.loseRelease()
		s.add("/c/team/", "x", "y", "z")
		s.want(2*time.Second, "good", true)
	},
	"the same store may delete a release and most of its keys": func(t *testing.T, s *site) {
		s.add("/c/", "b", "c")
		s.want(2*time.Second, "good", false)
		s.interrupt(func() {
			for _, key := range []string{release.Root + "/c/.release/state/head", "/c/a", "/c/b"} {
				s.write(txn.Delete(key))
			}
		})
		s.want(5*time.Second, "", false)
	},
	"an empty store that has passed the old revision is no deletion": func(t *testing.T, s *site) {
		s.replace("", 50)
		s.want(time.Minute+time.Second/2, "good", true)
	},
	"a restored store replaces newer values": func(t *testing.T, s *site) {
		s.replace("old", 50)
		s.want(5*time.Second, "old", false)
	},
	"a healthy candidate is promoted": func(t *testing.T, s *site) {
		must(t, s.rollOut("new", 5*time.Second)())
		s.want(time.Second, "new", false)
	},
	"an unhealthy one is withdrawn": func(t *testing.T, s *site) {
		if s.rollOut("sick", 5*time.Second)() == nil {
			t.Error("the candidate was promoted")
		}
		s.want(time.Second, "good", false)
	},
	"so is one that fails only now and then": func(t *testing.T, s *site) {
		s.wantFailure(s.rollOut("flapping", 30*time.Second)(), "briefly down", publisher.Recovered)
	},
	"only sync excuses a failure right after a reload": func(t *testing.T, s *site) {
		if err := s.rollOut("starting", 5*time.Second)(); (err == nil) != (s.kind == "sync") {
			t.Errorf("the rollout has ended with %v", err)
		}
	},
	"a report names the installed release, even if it is broken": func(t *testing.T, s *site) {
		stored, err := s.Store.KV.Range(t.Context(), txn.Prefix("/c/a"))
		must(t, err)
		p, err := s.PlanEdit(t.Context(), publisher.Edit{
			Key: []byte("/c/a"), Value: []byte("sick"), Revision: stored.Kvs[0].ModRevision, Message: "why",
		})
		must(t, err)
		published, err := s.Publish(t.Context(), p)
		must(t, err)
		s.want(5*time.Second, "sick", true)
		all, err := machines.Client{Store: s.Store, Timeout: s.Timeout}.List(t.Context(), s.Prefix)
		must(t, err)
		if m := all.Machines[0]; m.Release != published.Release.Number || m.Explanation != "installed, but broken: a is sick" {
			t.Errorf("after release %d, the machine reports %+v", published.Release.Number, m)
		}
	},
	"a health check has a deadline": func(t *testing.T, s *site) {
		began := time.Now()
		if err := s.rollOut("hanging", 5*time.Second)(); err == nil || time.Since(began) > siteHealthTimeout+time.Second {
			t.Errorf("the rollout has ended with %v after %v", err, time.Since(began))
		}
		s.want(time.Second, "good", false)
	},
	"a health check ends with its rollout": func(t *testing.T, s *site) {
		end := s.rollOut("hanging", time.Hour)
		time.Sleep(time.Second)
		_, err := s.Abort(t.Context(), "bob", 0)
		must(t, err)
		s.want(3*time.Second, "good", false)
		_ = end()
	},
	"a failed machine is selected only while it is alive": func(t *testing.T, s *site) {
		s.write(txn.Put("/c/a", []byte("sick"), 0))
		s.want(time.Minute+time.Second/2, "sick", true)
		must(t, s.rollOut("new", time.Second)())
		s.write(txn.Put("/c/a", []byte("sick"), 0))
		s.want(5*time.Second, "sick", true)
		s.stop(true)
		s.want(35*time.Second, "sick", true)
		if err := s.rollOut("newer", 0)(); err == nil || !strings.Contains(err.Error(), "selects no machine") {
			t.Errorf("the rollout has ended with %v", err)
		}
	},
	"a crash fails the stage": func(t *testing.T, s *site) {
		end := s.rollOut("new", time.Hour)
		s.restart(true)
		s.wantFailure(end(), "has crashed", publisher.Recovered)
		s.want(time.Second, "good", false)
	},
	"an orderly restart repeats the observation": func(t *testing.T, s *site) {
		began, end := time.Now(), s.rollOut("new", time.Minute)
		s.restart(false)
		if err := end(); err != nil || time.Since(began) < restartTime+time.Minute {
			t.Errorf("the rollout has ended with %v after %v", err, time.Since(began))
		}
	},
	"a second one fails the stage": func(t *testing.T, s *site) {
		end := s.rollOut("new", time.Hour)
		s.restart(false)
		s.restart(false)
		s.wantFailure(end(), "restarted twice", publisher.Recovered)
	},
	"so does a stop": func(t *testing.T, s *site) {
		end := s.rollOut("new", time.Hour)
		s.want(time.Second, "new", false)
		s.stop(false)
		s.wantFailure(end(), "stopped reporting", publisher.Unconfirmed)
	},
	"a twin takes no candidate, and is visible until it stops": func(t *testing.T, s *site) {
		end := s.rollOut("new", time.Hour)
		s.want(time.Second, "new", false)
		s.start()
		s.want(time.Second/2, "good", false)
		s.wantFailure(end(), "uses its name", publisher.Recovered)
		time.Sleep(time.Minute)
		if err := s.rollOut("newer", 0)(); err == nil || !strings.Contains(err.Error(), "several processes use its name") {
			t.Errorf("a rollout to the shared name has ended with %v", err)
		}
		s.stop(false)
		time.Sleep(time.Minute)
		must(t, s.rollOut("newer", 0)())
	},
	"an edit of its key ends a rollout": func(t *testing.T, s *site) {
		end := s.rollOut("new", time.Hour)
		s.want(time.Second, "new", false)
		s.write(txn.Put("/c/other", nil, 0))
		s.want(time.Second, "new", false)
		s.write(txn.Put("/c/a", []byte("emergency"), 0))
		s.want(time.Second, "emergency", false)
		if end() == nil {
			t.Error("the candidate was promoted")
		}
	},
}

// withSite runs a test with a machine that has just started.
func withSite(t *testing.T, newSubscriber func(*site) func(context.Context), test func(*testing.T, *site)) {
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t}
		s.Folder = publisher.Folder{Store: kvstore.NewStore(s), Prefix: "/c/", Timeout: time.Second}
		s.replace("old", 0)
		s.write(txn.Put("/c/a", []byte("good"), 0))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		s.start = func() {
			run, isDead, exited := newSubscriber(s), new(atomic.Bool), make(chan struct{})
			ctx, cancel := context.WithCancel(context.WithValue(ctx, dead{}, isDead))
			running.Go(func() {
				defer close(exited)
				run(ctx)
			})
			s.stop = func(crash bool) {
				isDead.Store(crash)
				cancel()
				<-exited
			}
		}
		s.start()
		time.Sleep(2 * time.Second)
		test(t, s)
	})
}

func TestSubscribers_BehaveAlike(t *testing.T) {
	for kind, newSubscriber := range subscribers {
		for name, scenario := range scenarios {
			t.Run(kind+"/"+name, func(t *testing.T) {
				withSite(t, newSubscriber, func(t *testing.T, s *site) {
					s.kind = kind
					s.want(0, "good", false)
					scenario(t, s)
				})
			})
		}
	}
}

func TestSync_HealthWaitCoversASlowStartButDelaysNoRepair(t *testing.T) {
	withSite(t, subscribers["sync"], func(t *testing.T, s *site) {
		s.wantFailure(s.rollOut("slow", time.Second)(), "still starting", publisher.Recovered)
		s.stop(false)
		s.healthWait = time.Hour
		s.start()
		s.want(2*time.Second, "good", false)
		must(t, s.rollOut("slow", time.Second)())
		s.write(txn.Put("/c/a", []byte("sick"), 0))
		s.want(time.Second, "sick", false)
		s.write(txn.Put("/c/a", []byte("repaired"), 0))
		s.want(11*time.Second, "repaired", false)
	})
}
