//go:build process

package crash

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// written is a write that was acknowledged.
type written struct {
	key, value string
	revision   int64
}

// writeRandom writes n new keys with values that cannot be compressed.
func writeRandom(t *testing.T, c *clientv3.Client, all []written, n, size int) []written {
	t.Helper()
	for range n {
		value := make([]byte, size)
		rand.Read(value)
		w := written{key: fmt.Sprintf("key/%04d", len(all)), value: string(value)}
		err := insist(t, func() error {
			r, err := c.Put(t.Context(), w.key, w.value)
			if err == nil {
				w.revision = r.Header.Revision
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, w)
	}
	return all
}

// lacking returns the writes that a server does not have.
func lacking(t *testing.T, c *clientv3.Client, all []written) []written {
	t.Helper()
	var r *clientv3.GetResponse
	err := insist(t, func() (err error) { r, err = c.Get(t.Context(), "key/", clientv3.WithPrefix()); return err })
	if err != nil {
		t.Fatal(err)
	}
	has := map[written]bool{}
	for _, kv := range r.Kvs {
		has[written{string(kv.Key), string(kv.Value), kv.ModRevision}] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(w written) bool { return has[w] })
}

func wantWritten(t *testing.T, c *clientv3.Client, all []written) {
	t.Helper()
	if lost := lacking(t, c, all); len(lost) > 0 {
		t.Errorf("%d of %d acknowledged writes are lost, first %s", len(lost), len(all), lost[0].key)
	}
}

// session starts a server, writes, and ends the server with a signal.
func (s site) session(t *testing.T, all []written, n, size int, end syscall.Signal) []written {
	t.Helper()
	p, c := s.start(t), s.client(t)
	p.ready(t, c)
	all = writeRandom(t, c, all, n, size)
	must(t, p.Process.Signal(end))
	p.ExitCode(t)
	return all
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// copied returns a new site with a copy of the data directory.
func (s site) copied(t *testing.T) site {
	t.Helper()
	to := newSite(t)
	must(t, os.CopyFS(to.dir, os.DirFS(s.dir)))
	return to
}

// exactContents is like contents, but includes the lock files.
func exactContents(t *testing.T, dir string) []string {
	t.Helper()
	lines := contents(t, dir)
	for _, pattern := range []string{"LOCK", "*/LOCK", "*/*/LOCK"} {
		names, _ := filepath.Glob(filepath.Join(dir, pattern))
		for _, name := range names {
			b, err := os.ReadFile(name)
			must(t, err)
			lines = append(lines, fmt.Sprintf("%s %q", name, b))
		}
	}
	return lines
}

func wantUnchanged(t *testing.T, dir string, before []string) {
	t.Helper()
	for _, line := range difference(before, exactContents(t, dir)) {
		t.Errorf("the directory was changed: %s", line)
	}
}

// serves waits until the server is ready or has ended.
func (p *process) serves(t *testing.T) (ready bool) {
	t.Helper()
	wait.For(t, "the server to serve or end", func() bool {
		ready = strings.Contains(p.Log.String(), "ready to serve client requests")
		return ready || !p.Running()
	})
	return ready
}

// flipMiddle flips a bit in the middle of the part of a file that is in use.
func flipMiddle(b []byte) []byte { return flip(len(bytes.TrimRight(b, "\x00")) / 2)(b) }

var (
	recoverCommand = regexp.MustCompile(`kvorum recover (\S+) --data-dir NEW-DIRECTORY`)
	missingAfter   = regexp.MustCompile(`changes after revision (\d+)`)
	missingRanges  = regexp.MustCompile(`changes in revisions ([^:]+):`)
)

// reportedMissing reports whether the output of recover says that a revision is missing.
func reportedMissing(output string, revision int64) bool {
	number := func(text string) int64 { n, _ := strconv.ParseInt(text, 10, 64); return n }
	if m := missingAfter.FindStringSubmatch(output); m != nil && revision > number(m[1]) {
		return true
	}
	m := missingRanges.FindStringSubmatch(output)
	return m != nil && slices.ContainsFunc(strings.Split(m[1], ", "), func(r string) bool {
		bounds := strings.Split(r, " to ")
		return number(bounds[0]) <= revision && revision <= number(bounds[len(bounds)-1])
	})
}

// wantRefused expects a start to fail without a change, and runs the command that its error
// recommends. Every write must then be in the new directory or be reported as missing. It returns the
// number of the latter, and what the command has printed.
func (s site) wantRefused(t *testing.T, p *process, before []string, all []written) (lost int, output string) {
	t.Helper()
	if code := p.ExitCode(t); code != 1 {
		t.Fatalf("exit code %d:\n%s", code, p.Log)
	}
	command := recoverCommand.FindStringSubmatch(oneLine(t, p.Log.String()))
	if command == nil {
		t.Fatalf("the error does not recommend recover:\n%s", p.Log)
	}
	to := newSite(t)
	recovery := start(t, kvorum, "recover", command[1], "--data-dir", to.dir)
	code := recovery.ExitCode(t)
	output = recovery.Log.String()
	if code != 0 || !strings.Contains(output, "is damaged:") {
		t.Fatalf("recover ended with %d:\n%s", code, output)
	}
	wantUnchanged(t, s.dir, before)

	c := to.client(t)
	to.start(t).ready(t, c)
	missing := lacking(t, c, all)
	for _, w := range missing {
		if !reportedMissing(output, w.revision) || strings.Contains(output, "Every change that was acknowledged") {
			t.Fatalf("revision %d is missing, which recover does not say:\n%s", w.revision, output)
		}
	}
	return len(missing), output
}

// TestDamageMatrix damages each file of a data directory in each way. The server must either have
// all acknowledged writes, or be refused without a change. Then recover must save the data: all of
// them, unless they were only in the damaged segment of the log. The full tier only flips a bit in each file
// of a killed server.
func TestDamageMatrix(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	damages := map[string]func([]byte) []byte{
		"deleted": nil,
		"emptied": func([]byte) []byte { return nil },
		"halved":  func(b []byte) []byte { return b[:len(b)/2] },
		"flipped": flipMiddle,
	}
	signals := map[string]syscall.Signal{"stopped": syscall.SIGTERM, "killed": syscall.SIGKILL}
	if !testenv.InCampaign() {
		damages = map[string]func([]byte) []byte{"flipped": flipMiddle}
		delete(signals, "stopped")
	}
	for stop, signal := range signals {
		original := newSite(t)
		flushed := original.session(t, nil, 20, 5_000, syscall.SIGTERM)
		all := original.session(t, flushed, 35, 20_000, signal) // fills more than half of a segment
		if signal == syscall.SIGTERM {
			flushed = all
		}
		_ = os.Truncate(filepath.Join(original.dir, "reserve"), 4096) // quicker to copy; not every system has one

		must(t, fs.WalkDir(os.DirFS(original.dir), ".", func(name string, e fs.DirEntry, err error) error {
			if err != nil || name == "." {
				return err
			}
			info, err := e.Info()
			for how, damage := range damages {
				if err != nil || damage != nil && (e.IsDir() || info.Size() == 0) {
					continue // it would change nothing
				}
				t.Run(stop+"/"+name+"/"+how, func(t *testing.T) {
					t.Parallel()
					s := original.copied(t)
					if path := filepath.Join(s.dir, name); damage == nil {
						must(t, os.RemoveAll(path))
					} else {
						edit(t, path, damage)
					}
					before := exactContents(t, s.dir)
					p := s.start(t)
					if p.serves(t) {
						wantWritten(t, s.client(t), all)
						t.Log("served")
						return
					}
					lost, output := s.wantRefused(t, p, before, all)
					if lost > 0 && (!strings.HasPrefix(name, "wal") || lost > len(all)-len(flushed)) {
						t.Errorf("recover lost %d writes:\n%s", lost, output)
					}
					t.Logf("refused; recover saved %d of %d", len(all)-lost, len(all))
				})
			}
			return err
		}))
	}
}

// The log does not reach back to the first keys, so recover has only the rows of the table.
func TestRecover_SalvagesRowsWithoutTheLog(t *testing.T) {
	testenv.Campaign(t)
	t.Parallel()
	original := newSite(t)
	all := original.session(t, nil, 60, 30_000, syscall.SIGTERM)
	restored := newSite(t)
	if p := start(t, kvorum, "recover", original.dir, "--data-dir", restored.dir); p.ExitCode(t) != 0 {
		t.Fatal(p.Log)
	}
	all = restored.session(t, all, 5, 10, syscall.SIGTERM)
	all = restored.session(t, all, 5, 10, syscall.SIGKILL)

	table := func(s site, pattern string) string { return filepath.Join(s.dir, "table", "table-*", pattern) }
	remove := func(t *testing.T, pattern string, which func([]byte) bool) {
		names, _ := filepath.Glob(pattern)
		for _, name := range names {
			if b, err := os.ReadFile(name); err == nil && which(b) {
				must(t, os.Remove(name))
			}
		}
	}
	// The kill may interrupt a flush, which writes several files of rows and then the manifest. Once the table is damaged,
	// recover cannot tell that these files were never in use, and would rightly warn about the rows that they lack.
	const footerMagic = "\xf0\x9f\xaa\xb3\xf0\x9f\xaa\xb3"
	remove(t, table(restored, "*.sst"), func(b []byte) bool { return !bytes.HasSuffix(b, []byte(footerMagic)) })
	removeNewer(t, table(restored, "*.sst"), table(restored, "MANIFEST-*"))

	every := func([]byte) bool { return true }
	for name, c := range map[string]struct {
		damage   func(*testing.T, site)
		min, max int // lost writes
		says     string
	}{
		"a block of values": {
			func(t *testing.T, s site) { edit(t, largest(t, table(s, "*.sst")), flipMiddle) }, 1, 2,
			"changes in revisions",
		},
		"a file of values": {
			func(t *testing.T, s site) { must(t, os.Remove(largest(t, table(s, "*.sst")))) }, 60, 60,
			"revisions 2 to 61:",
		},
		"the manifests": {
			func(t *testing.T, s site) { remove(t, table(s, "MANIFEST-*"), every) }, 0, 0, "Every change",
		},
		"all empty files": {
			func(t *testing.T, s site) {
				for _, pattern := range []string{"*/*", "*/*/*"} {
					remove(t, filepath.Join(s.dir, pattern), func(b []byte) bool { return len(b) == 0 })
				}
			}, 0, 0, "marker.table.* is missing",
		},
		"all small files of rows": {
			func(t *testing.T, s site) {
				remove(t, table(s, "*.sst"), func(b []byte) bool { return len(b) < 10_000 })
			},
			10, 10, "AUTHENTICATION MAY BE DISABLED",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := restored.copied(t)
			c.damage(t, s)
			before := exactContents(t, s.dir)
			lost, output := s.wantRefused(t, s.start(t), before, all)
			if lost < c.min || lost > c.max || !strings.Contains(output, c.says) {
				t.Errorf("%d writes are lost, want %d to %d and %q:\n%s", lost, c.min, c.max, c.says, output)
			}
		})
	}

	t.Run("the whole table", func(t *testing.T) { // the log alone would look like a complete store
		s := restored.copied(t)
		must(t, os.RemoveAll(filepath.Join(s.dir, "table")))
		p := start(t, kvorum, "recover", s.dir)
		if p.ExitCode(t) == 0 || !strings.Contains(p.Log.String(), "reach back") {
			t.Error(p.Log)
		}
	})
}

// removeNewer removes the files of one pattern that were written after all files of another.
func removeNewer(t *testing.T, pattern, than string) {
	t.Helper()
	modified := func(pattern string) map[string]time.Time {
		names, _ := filepath.Glob(pattern)
		times := map[string]time.Time{}
		for _, name := range names {
			info, err := os.Stat(name)
			must(t, err)
			times[name] = info.ModTime()
		}
		return times
	}
	limit := slices.MaxFunc(slices.Collect(maps.Values(modified(than))), time.Time.Compare)
	for name, at := range modified(pattern) {
		if at.After(limit) {
			t.Logf("%s belongs to an interrupted flush", name)
			must(t, os.Remove(name))
		}
	}
}

// Without evidence outside the log, these losses would look like writes that were never synced.
func TestStart_RefusesALogThatLostItsEnd(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	original := newSite(t)
	p, c := original.start(t), original.client(t)
	p.ready(t, c)
	all := writeRandom(t, c, nil, 100, 10)
	segment := filepath.Join("wal", "0000000000000001.wal")
	wait.For(t, "the idle log to record its end", func() bool {
		log, _ := os.ReadFile(filepath.Join(original.dir, segment))
		floor, _ := os.ReadFile(filepath.Join(original.dir, "synced"))
		// See internal/server/consensus/wal/FORMAT.md: the last frame is a mark, which has the position after that of the floor.
		mark := len(bytes.TrimRight(log, "\x00")) - 45
		return len(floor) > 24 && log[mark+44] == 2 && log[mark+16] == floor[16]+1 &&
			bytes.Contains(log, []byte(all[99].key))
	})
	must(t, p.Process.Kill())
	p.ExitCode(t)

	for name, damage := range map[string]func([]byte) []byte{
		"truncated": func(b []byte) []byte { return b[:5000] },
		"zeroed":    func(b []byte) []byte { clear(b[5000:]); return b },
	} {
		t.Run(name, func(t *testing.T) {
			s := original.copied(t)
			edit(t, filepath.Join(s.dir, segment), damage)
			before := exactContents(t, s.dir)
			p := s.start(t)
			s.wantRefused(t, p, before, all)
			if !strings.Contains(p.Log.String(), filepath.Join(s.dir, segment)) {
				t.Errorf("the error does not name the file:\n%s", p.Log)
			}
		})
	}
}
