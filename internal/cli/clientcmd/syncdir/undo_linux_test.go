package syncdir

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/system/durable"
	sh "github.com/kvorum/kvorum/internal/system/shell"
	"github.com/kvorum/kvorum/internal/testenv"
)

// Some of these keys are folders of others, so files become directories and vice versa.
var drawnNames = []string{"a", "b", "d", "d/x", "d/y", "d/e/x", "f/x", "f/y", "g/h/x"}

// A host is a site whose machine has a directory and a template on a disk that outlasts its processes.
type host struct {
	*site
	random  *rand.Rand
	dir     string
	service *service
	state   []string // the directories for the originals
	loaded  []string // the files at the last reload
}

func (h *host) agent(template string) func(context.Context) {
	o := options{report: true, machine: "m", reload: "reload", templates: []string{template + ":" + h.dir + "/conf"}}
	sy := &syncer{cmd: &cobra.Command{}, options: o}
	sy.cmd.SetErr(io.Discard)
	sy.shell = &shell{output: io.Discard, logf: sy.logf}
	must(h.t, sy.configure([]string{h.Prefix, h.dir + "/etc"}))
	sy.vault.Dirs, sy.vault.InMemory = h.state, ""
	reload := func(context.Context, string) error {
		h.loaded = h.contents()
		if err := h.service.read(false); err != nil {
			h.t.Errorf("at a reload: %v", err)
		}
		return nil
	}
	return func(ctx context.Context) { _ = sy.subscriber.Run(sh.WithRunner(ctx, reload), h.Store, h.Timeout) }
}

func (h *host) walk(visit func(name string, info fs.FileInfo)) {
	must(h.t, filepath.Walk(h.dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil && name != h.dir {
			visit(name, info)
		}
		return err
	}))
}

// contents returns what a service reads.
func (h *host) contents() (files []string) {
	h.walk(func(name string, _ fs.FileInfo) {
		if text, _ := os.ReadFile(name); !strings.Contains(name[len(h.dir):], "/.") {
			files = append(files, fmt.Sprintf("%s %q", name[len(h.dir):], text))
		}
	})
	return files
}

// inventory adds the hidden files, modes, owners, and the inodes of directories.
func (h *host) inventory() []string {
	lines := h.contents()
	h.walk(func(name string, info fs.FileInfo) {
		stat := info.Sys().(*syscall.Stat_t)
		line := fmt.Sprintf("%s %v %d:%d", name[len(h.dir):], info.Mode(), stat.Uid, stat.Gid)
		if info.IsDir() {
			line += fmt.Sprint(" inode ", stat.Ino)
			open, err := os.Open(name) // keeps the number from being reused
			must(h.t, err)
			h.t.Cleanup(func() { open.Close() })
		}
		lines = append(lines, line)
	})
	return lines
}

// tamper does what an administrator does by hand, also at names that a candidate may use.
func (h *host) tamper() {
	for _, create := range []func(){ // each fails if the name is in use
		func() { _ = os.Mkdir(h.dir+"/etc/g", 0o755) },
		func() { _ = os.Symlink("elsewhere", h.dir+"/etc/f/y") },
		func() { _ = syscall.Mknod(h.dir+"/etc/b", syscall.S_IFREG|0o644, 0) },
	} {
		if h.random.IntN(2) == 0 {
			create()
		}
	}
	h.changeAccess()
}

// changeAccess sets random modes and owners with which the service can read its files.
func (h *host) changeAccess() {
	h.service.reading.Lock()
	defer h.service.reading.Unlock()
	h.walk(func(name string, info fs.FileInfo) {
		if info.Mode().Type() == fs.ModeSymlink || strings.HasPrefix(info.Name(), ".") {
			return
		}
		mode, uid, gid := 0o700|fs.FileMode(h.random.IntN(0o100)), h.random.IntN(3), h.random.IntN(3)
		switch {
		case uid == serviceID:
		case gid == serviceID:
			mode |= 0o050
		default:
			mode |= 0o055
		}
		must(h.t, os.Chmod(name, mode))
		if os.Getuid() == 0 {
			must(h.t, os.Chown(name, uid, gid))
		}
	})
}

// propose plans to replace the folder with random keys.
func (h *host) propose(version int) publisher.Proposal {
	values := map[string][]byte{"version": fmt.Append(nil, version)}
	for _, name := range drawnNames {
		if n := h.random.IntN(4); n < 2 {
			values[name] = fmt.Append(nil, n)
		}
	}
	stored, err := h.Store.KV.Range(h.t.Context(), txn.Prefix(h.Prefix))
	must(h.t, err)
	var keys []plan.Key
	for _, pair := range stored.Kvs {
		keys = append(keys, plan.Key{Name: string(pair.Key), Value: pair.Value, Revision: pair.ModRevision})
	}
	target := plan.Target{Folder: plan.Folder{Prefix: h.Prefix, Keys: plan.List(keys)}}
	planned, err := plan.Apply(folder.Document{Folder: folder.Of(values)}, target, plan.ApplyOptions{Prune: true})
	must(h.t, err)
	h.t.Logf("version %d has %v", version, slices.Sorted(maps.Keys(values)))
	return publisher.Proposal{Changes: planned.Changes, Revision: stored.Header.Revision, Message: "why", Limit: time.Minute}
}

// try rolls a random candidate out, and calls a function while the machine has it.
func (h *host) try(version int, meanwhile func()) (err error) {
	p, done := h.propose(version), make(chan error)
	p.Stages, err = publisher.ParseStages("1", 2*time.Second)
	must(h.t, err)
	go func() {
		_, err := h.Publish(h.t.Context(), p)
		done <- err
	}()
	time.Sleep(time.Second)
	if got, _ := os.ReadFile(h.dir + "/etc/version"); string(got) != fmt.Sprint(version) {
		h.t.Errorf("the machine has version %s instead of the candidate %d", got, version)
	}
	must(h.t, h.service.read(false))
	meanwhile()
	defer time.Sleep(15 * time.Second) // a process that follows a crash takes no candidate for a while
	return <-done
}

func (h *host) abort() {
	_, err := h.Abort(h.t.Context(), "", 0)
	must(h.t, err)
}

func (h *host) wantSame(when string, before, after []string) {
	without := func(a, b []string) []string {
		return slices.DeleteFunc(slices.Clone(a), func(line string) bool { return slices.Contains(b, line) })
	}
	if !slices.Equal(before, after) {
		h.t.Fatalf("%s:\nlost   %q\ngained %q", when, without(before, after), without(after, before))
	}
}

// withdrawals are the ways in which a machine loses a candidate.
var withdrawals = []struct {
	name string
	do   func(*host)
}{
	{"an abort", (*host).abort},
	{"a kill", func(h *host) { h.stop(true); h.abort(); h.start() }},
	{"a restart and an abort", func(h *host) { h.stop(false); h.start(); time.Sleep(time.Second); h.abort() }},
	{"a kill and the loss of the store", func(h *host) { h.stop(true); h.abort(); h.replace("stray", 0); h.start() }},
}

// withHost runs a test with a host that keeps its originals in a new directory below state, or in memory if that is empty.
func withHost(t *testing.T, seed uint64, state string, test func(*testing.T, *host)) {
	t.Run(fmt.Sprint(seed), func(t *testing.T) {
		h, template := &host{random: rand.New(rand.NewPCG(seed, 0)), service: startService(t)}, t.TempDir()+"/template"
		h.dir = h.service.dir
		if state != "" {
			dir, err := os.MkdirTemp(state, "")
			must(t, err)
			h.state = []string{dir}
			defer func() { must(t, os.Remove(dir)) }() // it fails if an original remains
		}
		must(t, os.WriteFile(template, []byte(`{{range keys ""}}{{.Key}}={{.Value}} {{end}}`), 0o600))
		// The service is another user, who relies on the readable files of an earlier version.
		must(t, os.Mkdir(h.dir+"/etc", 0o755))
		must(t, os.WriteFile(h.dir+"/etc/"+folder.StateFile, []byte("keys: {}\n"), 0o644))
		must(t, os.WriteFile(h.dir+"/conf", nil, 0o644))
		newAgent := func(s *site) func(context.Context) {
			h.site = s
			return h.agent(template)
		}
		withSite(t, newAgent, func(t *testing.T, _ *site) { test(t, h) })
	})
}

// withoutInodes returns an inventory for originals that cannot be moved, so that a deleted directory returns as a new one.
func withoutInodes(inventory []string) (lines []string) {
	for _, line := range inventory {
		line, _, _ = strings.Cut(line, " inode ")
		lines = append(lines, line)
	}
	return lines
}

// access returns the contents, modes and owners of the service's files.
func (h *host) access() []string {
	return slices.DeleteFunc(withoutInodes(h.inventory()), func(line string) bool { return strings.Contains(line, "/.") })
}

func TestSync_WithdrawnCandidatesLeaveNoTrace(t *testing.T) {
	first := testenv.Seed(t)
	for name, state := range map[string]string{"same file system": t.TempDir(), "another": "/dev/shm", "memory": ""} {
		t.Run(name, func(t *testing.T) {
			if _, err := os.Stat(state); err != nil && state != "" {
				testenv.Missing(t, "%v", err)
			}
			for i := range testenv.ByTier[uint64](1, 8, 300) {
				withHost(t, first+i, state, func(t *testing.T, h *host) {
					inventory, possible := h.inventory, withdrawals
					if state == "" { // the process must survive
						inventory, possible = func() []string { return withoutInodes(h.inventory()) }, withdrawals[:1]
					}
					for version := 0; version < 8; version += 2 {
						var tried []string
						must(t, h.try(version, func() { tried = h.contents() }))
						h.wantSame("after a promotion", tried, h.contents())
						h.tamper()
						before, withdrawal := inventory(), possible[h.random.IntN(len(possible))]
						if h.try(version+1, func() { withdrawal.do(h) }) == nil {
							t.Fatal("the candidate was promoted")
						}
						h.wantSame("after "+withdrawal.name, before, inventory())
						h.wantSame("at the reload after "+withdrawal.name, h.contents(), h.loaded)
					}
				})
			}
		})
	}
}

// Only the target outlasts the process, as in many containers.
func TestSync_WithoutOriginalsTheKeysReplaceACandidate(t *testing.T) {
	first := testenv.Seed(t)
	for i := range testenv.ByTier[uint64](1, 8, 300) {
		withHost(t, first+i, "", func(t *testing.T, h *host) {
			for version := 0; version < 6; version += 2 {
				must(t, h.try(version, func() {}))
				h.changeAccess()
				before := h.access()
				if h.try(version+1, func() { h.stop(true); h.abort(); h.start() }) == nil {
					t.Fatal("the candidate was promoted")
				}
				h.wantSame("after a kill", before, h.access())
				h.wantSame("at the reload", h.contents(), h.loaded)
			}
		})
	}
}

func TestSync_RollbackOfAPromotedReleaseRestoresModesAndOwners(t *testing.T) {
	first := testenv.Seed(t)
	for i := range testenv.ByTier[uint64](3, 12, 300) {
		withHost(t, first+i, t.TempDir(), func(t *testing.T, h *host) {
			good, err := h.Publish(t.Context(), h.propose(0))
			must(t, err)
			time.Sleep(time.Second)
			for version := 1; version < 3; version++ {
				h.changeAccess()
				before := h.access()
				must(t, h.try(version, func() {}))
				h.restart(false)
				p, err := h.PlanRollback(t.Context(), good.Release.Number)
				must(t, err)
				_, err = h.Publish(t.Context(), p)
				must(t, err)
				time.Sleep(time.Second)
				h.wantSame("after the rollback", before, h.access())
			}
		})
	}
}

// The agent misses the end of the rollout, and returns to a later release that its check rejects.
func TestSync_RestoresOnlyACandidateThatWasNotPromoted(t *testing.T) {
	for want, isPromoted := range map[string]bool{"new": true, "good": false} {
		disk := t.TempDir()
		dir := disk + "/etc"
		var verdict error
		agent := func(s *site) func(context.Context) {
			s.value = func() string {
				value, _ := os.ReadFile(dir + "/a")
				return string(value)
			}
			sy := &syncer{cmd: &cobra.Command{}, options: options{report: true, machine: "m", check: "check"}}
			sy.cmd.SetErr(io.Discard)
			sy.shell = &shell{output: io.Discard, logf: sy.logf}
			must(t, sy.configure([]string{s.Prefix, dir}))
			sy.vault.Dirs = []string{disk + "/state"}
			check := func(context.Context, string) error { return verdict }
			return func(ctx context.Context) { _ = sy.subscriber.Run(sh.WithRunner(ctx, check), s.Store, s.Timeout) }
		}
		withSite(t, agent, func(t *testing.T, s *site) {
			end, during := s.rollOut("new", 5*time.Second), t.TempDir()
			s.want(time.Second, "new", false)
			must(t, os.CopyFS(during, os.DirFS(disk)))
			if !isPromoted {
				(&host{site: s}).abort()
			}
			if err := end(); (err == nil) != isPromoted {
				t.Fatalf("the rollout has ended with %v", err)
			}
			s.stop(false)
			s.add("/c/", "b")
			must(t, os.RemoveAll(disk))
			must(t, os.CopyFS(disk, os.DirFS(during)))
			verdict = fs.ErrInvalid
			s.start()
			s.want(2*time.Second, want, true)
			all, err := machines.Client{Store: s.Store, Timeout: s.Timeout}.List(t.Context(), s.Prefix)
			if err != nil || all.Machines[0].Release != 0 {
				t.Errorf("the machine claims a release: %+v, %v", all, err)
			}
		})
	}
}

func TestSync_ChecksFilesForMemoryInMemory(t *testing.T) {
	t.Setenv("TMPDIR", "/var/tmp")
	dir, err := directoryForCheck(sharedMemory + "/missing/target")
	must(t, err)
	defer os.Remove(dir)
	if durable.VolumeOf(dir).Protection != durable.VolumeOf(sharedMemory).Protection {
		t.Errorf("the check would find its files in %s", dir)
	}
}
