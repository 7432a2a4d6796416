package etcdimport

import (
	"archive/tar"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/system/fileio"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// contents is what an etcd server had after it was killed and started again.
type contents struct {
	Revision, Compacted state.Revision
	Leases, Users       []string
	AuthEnabled         bool
	AuthRevision        uint64 // 0 if etcd does not tell
	Hash                uint32
}

// unpack unpacks the data directory of a killed server. Zeros at the end of a file are not in
// the archive.
func unpack(t testing.TB, name string) (dir string, want contents) {
	t.Helper()
	f, err := os.Open("testdata/" + name)
	must(t, err)
	defer f.Close()
	zip, err := gzip.NewReader(f)
	must(t, err)
	dir = filepath.Join(t.TempDir(), "etcd")
	for r := tar.NewReader(zip); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return dir, want
		}
		must(t, err)
		b, err := io.ReadAll(r)
		must(t, err)
		if h.Name == "want.json" {
			must(t, json.Unmarshal(b, &want))
			continue
		}
		if h.Typeflag == tar.TypeDir {
			must(t, os.MkdirAll(filepath.Join(dir, h.Name), 0o700))
			continue
		}
		if h.Typeflag == tar.TypeSymlink {
			must(t, os.Symlink(h.Linkname, filepath.Join(dir, h.Name)))
			continue
		}
		size, err := strconv.ParseInt(h.PAXRecords["KVORUM.size"], 10, 64)
		must(t, err)
		path := filepath.Join(dir, h.Name)
		must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		must(t, os.WriteFile(path, b, 0o600))
		must(t, os.Truncate(path, size))
	}
}

func options(t testing.TB, from string) Options {
	return Options{From: from, To: filepath.Join(t.TempDir(), "data"), Progress: func(string, int64, int64) {}}
}

func contentsOf(t *testing.T, dir string) (c contents) {
	t.Helper()
	m, err := state.Open(state.Options{Dir: filepath.Join(dir, "table")})
	must(t, err)
	defer m.Close()
	v := m.View()
	hash, err := v.HashKV(0)
	must(t, err)
	c = contents{Revision: v.Revision, Compacted: v.Compacted, AuthEnabled: v.Users().Enabled(), AuthRevision: uint64(v.Users().Revision()), Hash: hash.Hash}
	for l := range v.Leases() {
		c.Leases = append(c.Leases, fmt.Sprintf("%x of %d s: %s", l.ID, l.Granted, slices.Sorted(v.LeaseKeys(l.ID))))
	}
	slices.Sort(c.Leases)
	for _, u := range v.Users().Users() {
		c.Users = append(c.Users, fmt.Sprint(u.Name, u.Roles))
	}
	return c
}

func TestRun_HoldsTheFormat(t *testing.T) {
	dir, _ := unpack(t, "etcd37.tar.gz")
	o := options(t, dir)
	o.HoldFormat = true
	_, err := Run(t.Context(), o)
	must(t, err)
	m, err := state.Open(state.Options{Dir: filepath.Join(o.To, "table")})
	must(t, err)
	defer m.Close()
	if format := m.View().Format; format != state.ServingFormat {
		t.Errorf("got format %d, want %d", format, state.ServingFormat)
	}
}

// The servers were killed while clients changed keys, leases and users at random.
func TestRun_MatchesEtcdAfterItsRestart(t *testing.T) {
	for _, version := range []string{"3.4", "3.5", "3.6", "3.7"} {
		t.Run(version, func(t *testing.T) {
			dir, want := unpack(t, "etcd"+strings.ReplaceAll(version, ".", "")+".tar.gz")
			o := options(t, dir)
			summary, err := Run(t.Context(), o)
			must(t, err)
			got := contentsOf(t, o.To)
			if want.AuthRevision == 0 {
				want.AuthEnabled, want.AuthRevision = got.AuthEnabled, got.AuthRevision
			}
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("-etcd +imported:\n%s", d)
			}
			if !strings.HasPrefix(summary.Version, version) || summary.Revision != want.Revision || summary.Requests == 0 {
				t.Errorf("summary %+v", summary)
			}
		})
	}
}

// Whatever is wrong, the error names the file, and nothing is left.
func TestRun_Refuses(t *testing.T) {
	damage := func(pattern string, at int64) func(t *testing.T, dir string) {
		return func(t *testing.T, dir string) {
			names, err := filepath.Glob(filepath.Join(dir, pattern))
			must(t, err)
			f, err := os.OpenFile(names[0], os.O_RDWR, 0)
			must(t, err)
			defer f.Close()
			b := make([]byte, 1)
			_, err = f.ReadAt(b, at)
			must(t, err)
			_, err = f.WriteAt([]byte{b[0] ^ 1}, at)
			must(t, err)
		}
	}
	for name, c := range map[string]struct {
		spoil   func(t *testing.T, dir string)
		message string
	}{
		"no directory of etcd": {func(t *testing.T, dir string) { must(t, os.RemoveAll(dir+"/member/snap")) }, "is not the data directory of an etcd server"},
		"directory above it": {func(t *testing.T, dir string) {
			must(t, os.Mkdir(dir+"/default", 0o755))
			must(t, os.Rename(dir+"/member", dir+"/default/member"))
		}, "/default?"},
		"no database":            {func(t *testing.T, dir string) { must(t, os.Remove(dir+"/member/snap/db")) }, "member/snap/db: no such file"},
		"no log":                 {func(t *testing.T, dir string) { must(t, os.RemoveAll(dir+"/member/wal")) }, "member/wal: no such file"},
		"damaged log":            {damage("member/wal/*.wal", 3000), ".wal is damaged at byte "},
		"damaged database":       {damagePages, "member/snap/db: the file is damaged: page "},
		"damaged store of v2":    {damage("member/snap/*.snap", 300), ".snap: the checksum does not match"},
		"log in use by a server": {lock, "an etcd server is using it"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, _ := unpack(t, "etcd34.tar.gz")
			c.spoil(t, dir)
			o := options(t, dir)
			if _, err := Run(t.Context(), o); err == nil || !strings.Contains(err.Error(), c.message) {
				t.Errorf("got %v", err)
			}
			if _, err := os.Stat(o.To); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the new directory is left: %v", err)
			}
		})
	}
}

func damagePages(t *testing.T, dir string) {
	name := dir + "/member/snap/db"
	b, err := os.ReadFile(name)
	must(t, err)
	for page := 2 * 4096; page < len(b); page += 4096 {
		b[page] ^= 1 // its number
	}
	must(t, os.WriteFile(name, b, 0o600))
}

// lock locks the log as a running server does.
func lock(t *testing.T, dir string) {
	names, err := filepath.Glob(dir + "/member/wal/*.wal")
	must(t, err)
	f, err := os.OpenFile(names[0], os.O_RDWR, 0)
	must(t, err)
	t.Cleanup(func() { f.Close() })
	must(t, fileio.Lock(f))
}

func TestRun_Canceled(t *testing.T) {
	dir, _ := unpack(t, "etcd37.tar.gz")
	for _, step := range []string{"Loading the database", "Applying the log"} {
		ctx, cancel := context.WithCancel(t.Context())
		o := options(t, dir)
		o.Progress = func(now string, _, _ int64) {
			if now == step {
				cancel()
			}
		}
		if _, err := Run(ctx, o); !errors.Is(err, context.Canceled) {
			t.Errorf("%s: %v", step, err)
		}
		if _, err := os.Stat(o.To); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: the new directory is left: %v", step, err)
		}
	}
}
