package archive

import (
	"bytes"
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, o Options) *Archive {
	t.Helper()
	a, err := Open(o)
	must(t, err)
	return a
}

func save(t *testing.T, a *Archive, at time.Time, revision int64, content []byte) Backup {
	t.Helper()
	b, err := a.Save(t.Context(), Backup{Time: at, Revision: revision}, writes(content))
	must(t, err)
	return b
}

func writes(content []byte) func(io.Writer) error {
	return func(to io.Writer) error {
		_, err := to.Write(content)
		return err
	}
}

func list(t *testing.T, a *Archive) []Backup {
	t.Helper()
	all, err := a.List(t.Context())
	must(t, err)
	return all.Backups
}

// inEachStore runs a test with an empty directory and with an empty bucket.
func inEachStore(t *testing.T, test func(t *testing.T, location string)) {
	t.Run("directory", func(t *testing.T) { test(t, filepath.Join(t.TempDir(), "backups")) })
	t.Run("bucket", func(t *testing.T) { test(t, s3server.New(t).Location) })
}

// files returns the names of all files in an archive.
func files(t *testing.T, a *Archive) []string {
	t.Helper()
	all, err := a.store.list(t.Context(), "")
	must(t, err)
	return slices.Sorted(maps.Keys(all))
}

// noise returns bytes that cannot be compressed.
func noise(n int) []byte {
	b := make([]byte, n)
	rand.NewChaCha8([32]byte{}).Read(b)
	return b
}

var noon = time.Date(2026, 12, 22, 12, 0, 0, 0, time.UTC)

func TestArchive_ReturnsWhatWasSaved(t *testing.T) {
	testenv.Full(t)
	content := append(noise(partBytes+1<<20), make([]byte, 1<<20)...)
	plainAndEncrypted(t, func(t *testing.T, o Options) { testReturnsWhatWasSaved(t, o, content) })
}

// plainAndEncrypted runs a test in each store, without and with encryption.
func plainAndEncrypted(t *testing.T, test func(*testing.T, Options)) {
	//lint:ignore SA1019 Users have X25519 keys.
	key, err := age.GenerateX25519Identity()
	must(t, err)
	keyFile := filepath.Join(t.TempDir(), "key.txt")
	must(t, os.WriteFile(keyFile, []byte("# created: today\n"+key.String()+"\n"), 0o600))
	for name, o := range map[string]Options{
		"plain":     {},
		"encrypted": {Recipients: []string{key.Recipient().String()}, IdentityFile: keyFile},
	} {
		t.Run(name, func(t *testing.T) {
			inEachStore(t, func(t *testing.T, location string) {
				o.Location = location
				test(t, o)
			})
		})
	}
}

func testReturnsWhatWasSaved(t *testing.T, o Options, content []byte) {
	a := open(t, o)
	if all := list(t, a); len(all) != 0 {
		t.Errorf("a new archive contains %v", all)
	}
	b := save(t, a, noon, 4711, content)
	if all := list(t, a); len(all) != 1 || all[0] != b || b.Revision != 4711 || !b.Time.Equal(noon) || b.Size < partBytes || b.Size > int64(len(content)) {
		t.Errorf("the archive contains %+v, want %+v", all, b)
	}
	var got bytes.Buffer
	must(t, a.Read(t.Context(), b, &got))
	if !bytes.Equal(got.Bytes(), content) {
		t.Error("the content has changed")
	}
	must(t, a.Check(t.Context(), b))

	o.IdentityFile = ""
	if err := open(t, o).Read(t.Context(), b, io.Discard); errors.Is(err, ErrNoIdentity) != b.Encrypted {
		t.Errorf("without a private key: %v", err)
	}
	must(t, open(t, o).Check(t.Context(), b))
}

// Servers have a user of their own, and must read the backups that root makes.
func TestDirectory_GivesFilesToItsOwner(t *testing.T) {
	testenv.Full(t)
	if os.Geteuid() != 0 {
		t.Skip("only root can give files to others")
	}
	const server = 12345
	dir := t.TempDir()
	must(t, os.Chown(dir, server, server))
	save(t, open(t, Options{Location: dir}), time.Now(), 1, []byte("content"))
	files, err := os.ReadDir(dir)
	must(t, err)
	if len(files) == 0 {
		t.Error("there is no file")
	}
	for _, f := range files {
		info, err := f.Info()
		must(t, err)
		if owner := info.Sys().(*syscall.Stat_t); owner.Uid != server || owner.Gid != server {
			t.Errorf("%s belongs to %d:%d", f.Name(), owner.Uid, owner.Gid)
		}
	}
}

func TestArchive_DetectsDamage(t *testing.T) {
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		b := save(t, a, noon, 7, noise(100_000))
		var stored bytes.Buffer
		_, err := copyFile(t.Context(), a.store, b.name(), &stored)
		must(t, err)
		whole := stored.Bytes()
		for name, damaged := range map[string][]byte{
			"cut off":  whole[:len(whole)-1],
			"appended": append(slices.Clone(whole), 0),
			"one bit":  append(append(slices.Clone(whole[:50_000]), whole[50_000]^1), whole[50_001:]...),
		} {
			must(t, a.store.put(t.Context(), b.name(), bytes.NewReader(damaged)))
			if err := a.Read(t.Context(), b, io.Discard); err == nil || !strings.Contains(err.Error(), "does not match its checksum") {
				t.Errorf("%s: Read returns %v", name, err)
			}
			if err := a.Check(t.Context(), b); err == nil || !strings.Contains(err.Error(), b.name()) {
				t.Errorf("%s: Check returns %v", name, err)
			}
		}
	})
}

// faultyStore damages what is stored.
type faultyStore struct{ store }

func (s faultyStore) put(ctx context.Context, name string, from io.Reader) error {
	all, err := io.ReadAll(from)
	if err == nil && !strings.HasSuffix(name, sumSuffix) {
		all[len(all)/2]++
	}
	return errors.Join(err, s.store.put(ctx, name, bytes.NewReader(all)))
}

func TestArchive_FailedBackupsLeaveNothing(t *testing.T) {
	broken := errors.New("the disk is broken")
	ctx, cancel := context.WithCancel(t.Context())
	for name, c := range map[string]struct {
		write func(io.Writer) error
		store func(store) store
		want  string
	}{
		"source fails": {
			write: func(to io.Writer) error { return errors.Join(writes(noise(singleBytes+1))(to), broken) },
			want:  broken.Error(),
		},
		"damaged on the way": {
			write: writes(noise(1 << 20)),
			store: func(s store) store { return faultyStore{s} },
			want:  "the data read back differs",
		},
		"canceled": {
			write: func(to io.Writer) error {
				cancel()
				return writes(noise(singleBytes + 1))(to)
			},
			want: context.Canceled.Error(),
		},
	} {
		t.Run(name, func(t *testing.T) {
			inEachStore(t, func(t *testing.T, location string) {
				a := open(t, Options{Location: location})
				if c.store != nil {
					a.store = c.store(a.store)
				}
				with := t.Context()
				if name == "canceled" {
					with = ctx
				}
				_, err := a.Save(with, Backup{Time: noon, Revision: 1}, c.write)
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
				if left := files(t, a); len(left) > 0 {
					t.Errorf("left: %v", left)
				}
			})
		})
	}
}

func TestArchive_GivesUpWithoutProgress(t *testing.T) {
	server := s3server.New(t)
	server.Hang(true)
	a := open(t, Options{Location: server.Location})
	a.store.(*bucket).session.stallTimeout = 100 * time.Millisecond
	_, err := a.Save(t.Context(), Backup{Time: noon, Revision: 1}, writes(noise(1000)))
	if !errors.Is(err, errStalled) {
		t.Errorf("got %v", err)
	}
}

func TestArchive_Prune(t *testing.T) {
	revisions := func(all []Backup) (r []int64) {
		for _, b := range all {
			r = append(r, b.Revision)
		}
		return r
	}
	for name, c := range map[string]struct {
		keep Retention
		now  time.Time
		want []int64
	}{
		"all":           {Retention{}, noon.AddDate(9, 0, 0), []int64{0, 1, 2, 3}},
		"by count":      {Retention{Count: 2}, noon, []int64{2, 3}},
		"by age":        {Retention{Age: 90 * time.Minute}, noon.Add(3 * time.Hour), []int64{2, 3}},
		"newest always": {Retention{Count: 1, Age: time.Hour}, noon.AddDate(1, 0, 0), []int64{3}},
		"clock behind":  {Retention{Age: time.Hour}, noon.AddDate(-1, 0, 0), []int64{0, 1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			inEachStore(t, func(t *testing.T, location string) {
				a := open(t, Options{Location: location})
				for i := range 4 {
					save(t, a, noon.Add(time.Duration(i)*time.Hour), int64(i), []byte("content"))
				}
				must(t, a.Prune(t.Context(), c.keep, c.now))
				if got := revisions(list(t, a)); !slices.Equal(got, c.want) {
					t.Errorf("kept %v, want %v", got, c.want)
				}
				if left := files(t, a); len(left) != 2*len(c.want) {
					t.Errorf("left: %v", left)
				}
			})
		})
	}
}

func TestArchive_PruneKeepsTheNewestDataAfterAClockWasAhead(t *testing.T) {
	a := open(t, Options{Location: t.TempDir()})
	save(t, a, noon.Add(5*time.Hour), 100, []byte("content"))
	newest := save(t, a, noon, 200, []byte("content"))
	must(t, a.Prune(t.Context(), Retention{Count: 1}, noon))
	if left := files(t, a); len(left) != 2 || left[0] != newest.name() {
		t.Errorf("left: %v", left)
	}
}

// A member that was killed leaves files that are not complete, and other files are not ours.
func TestArchive_PruneRemovesInterruptedUploads(t *testing.T) {
	now := time.Now()
	old := Backup{Time: now.Add(-25 * time.Hour), Revision: 5}.name()
	young := Backup{Time: now.Add(-time.Hour), Revision: 6}.name()
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		for _, name := range []string{old, young, "notes.txt"} {
			must(t, a.store.put(t.Context(), name, strings.NewReader("?")))
		}
		if all := list(t, a); len(all) > 0 {
			t.Errorf("the archive contains %v", all)
		}
		must(t, a.Prune(t.Context(), Retention{}, now))
		if left := files(t, a); !slices.Equal(left, []string{young, "notes.txt"}) {
			t.Errorf("left: %v", left)
		}
	})
}

func TestArchive_PruneRemovesUnfinishedParts(t *testing.T) {
	t.Run("directory", func(t *testing.T) {
		dir := t.TempDir()
		part := filepath.Join(dir, Backup{Time: noon}.name()+partSuffix)
		must(t, os.WriteFile(part, nil, 0o600))
		a := open(t, Options{Location: dir})
		for _, c := range []struct {
			after time.Duration
			want  int
		}{{time.Hour, 1}, {25 * time.Hour, 0}} {
			must(t, a.Prune(t.Context(), Retention{}, time.Now().Add(c.after)))
			if left := files(t, a); len(left) != c.want {
				t.Errorf("after %v: %v", c.after, left)
			}
		}
	})
	t.Run("bucket", func(t *testing.T) {
		a := open(t, Options{Location: s3server.New(t).Location})
		b := a.store.(*bucket)
		_, err := call(t.Context(), b.session, (*s3.Client).CreateMultipartUpload,
			&s3.CreateMultipartUploadInput{Bucket: &b.name, Key: b.key("part")})
		must(t, err)
		for _, c := range []struct {
			after time.Duration
			want  int
		}{{time.Hour, 1}, {25 * time.Hour, 0}} {
			must(t, a.Prune(t.Context(), Retention{}, time.Now().Add(c.after)))
			uploads, err := b.unfinished(t.Context())
			must(t, err)
			if left := len(uploads); left != c.want {
				t.Errorf("after %v: %d uploads, want %d", c.after, left, c.want)
			}
		}
	})
}

func TestContent_Continue(t *testing.T) {
	at := func(second int) time.Time { return noon.Add(time.Duration(second) * time.Second) }
	changes := func(second int, after, revision int64) Backup {
		return Backup{Time: at(second), After: after, Revision: revision}
	}
	begin := func(second int, revision int64) Backup {
		return Backup{Time: at(second), After: revision, Revision: revision, Begins: true}
	}
	backup := Backup{Time: at(10), Revision: 100}
	for name, c := range map[string]struct {
		changes    []Backup
		want       []int // places in changes
		continuous bool
	}{
		"nothing":                         {nil, nil, true},
		"one after the other":             {[]Backup{changes(11, 100, 110), changes(12, 110, 120)}, []int{0, 1}, true},
		"begun before the backup":         {[]Backup{begin(8, 90), changes(9, 90, 99), changes(11, 90, 110)}, []int{2}, true},
		"a replaced file is left":         {[]Backup{changes(11, 100, 110), changes(12, 100, 120)}, []int{0, 1}, true},
		"only users":                      {[]Backup{changes(9, 100, 100), changes(11, 100, 100), changes(12, 100, 120)}, []int{1, 2}, true},
		"a file is missing":               {[]Backup{changes(11, 100, 110), changes(13, 120, 130)}, []int{0}, true},
		"the next leader's clock is late": {[]Backup{changes(5, 110, 120), changes(11, 100, 110)}, []int{1, 0}, true},
		"a new beginning":                 {[]Backup{changes(11, 100, 110), begin(12, 105), changes(13, 105, 130)}, []int{0}, false},
	} {
		t.Run(name, func(t *testing.T) {
			all := Content{Backups: []Backup{backup}, Changes: c.changes}
			var want []Backup
			for _, i := range c.want {
				want = append(want, c.changes[i])
			}
			if got := all.Continue(backup); !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
			if got := all.Continuous(); got != c.continuous {
				t.Errorf("Continuous returns %v", got)
			}
		})
	}
}

// If a time is in the future, either the clock was wrong that it comes from, or the one here is.
func TestContent_TimesInTheFuture(t *testing.T) {
	at := func(hour int, b Backup) Backup {
		b.Time = noon.Add(time.Duration(hour) * time.Hour)
		return b
	}
	for name, c := range map[string]struct {
		files  []Backup
		newest int64 // revision of the newest backup
		latest int64 // of the newest state
	}{
		"a clock was ahead":      {[]Backup{at(-6, Backup{Revision: 90}), at(5, Backup{Revision: 100}), at(0, Backup{Revision: 200})}, 200, 200},
		"nothing was written":    {[]Backup{at(5, Backup{Revision: 100}), at(0, Backup{Revision: 100})}, 100, 100},
		"there is no other":      {[]Backup{at(5, Backup{Revision: 100})}, 100, 100},
		"the clock here is late": {[]Backup{at(-6, Backup{Revision: 100}), at(1, Backup{Revision: 200}), at(7, Backup{Revision: 300})}, 300, 300},
		"a new beginning": {[]Backup{
			at(-9, Backup{Revision: 90, After: 90, Begins: true}), at(5, Backup{Revision: 100}),
			at(-2, Backup{Revision: 150, After: 150, Begins: true}), at(-1, Backup{Revision: 160}), at(0, Backup{Revision: 200, After: 150}),
		}, 160, 200},
		"a new beginning ahead": {[]Backup{
			at(-1, Backup{Revision: 90}), at(5, Backup{Revision: 100, After: 100, Begins: true}), at(0, Backup{Revision: 100}),
		}, 100, 100},
	} {
		t.Run(name, func(t *testing.T) {
			files := map[string]int64{}
			for _, b := range c.files {
				files[b.name()], files[b.name()+sumSuffix] = 1, 1
			}
			all := complete(files, noon)
			newest, _ := all.Newest(time.Time{})
			if latest := all.Latest(); newest.Revision != c.newest || latest.Revision != c.latest || !all.Continuous() {
				t.Errorf("the newest backup is %+v, the newest state %+v, continuous: %v", newest, latest, all.Continuous())
			}
			if name == "nothing was written" && newest.Time != noon {
				t.Errorf("the newest backup is of %v", newest.Time)
			}
		})
	}
}

func TestParseName(t *testing.T) {
	for _, b := range []Backup{
		{Time: noon, Revision: 4711},
		{Time: noon.Add(123 * time.Millisecond), Revision: 1, Encrypted: true},
		{Time: noon, Revision: 9, After: 7, Hash: 0xab},
		{Time: noon, Revision: 9, After: 9, Hash: 0xffffffff, Begins: true, Encrypted: true},
		{Time: noon, Revision: 9, Size: 123456, Pieces: true},
		{Time: noon, Revision: 9, Size: 123456, Pieces: true, Encrypted: true},
	} {
		if got, ok := parseName(b.name()); !ok || got != b {
			t.Errorf("%s: got %+v, want %+v", b.name(), got, b)
		}
	}
	for _, name := range []string{"", "notes.txt", "20261222T120000.000Z-r7", "20261222T120000.000Z-r7.db.zst.sha256", "20261222T120000.000Z-r07.db.zst", "20261222T120000.000Z-r7.pieces"} {
		if b, ok := parseName(name); ok {
			t.Errorf("%q is %+v", name, b)
		}
	}
}

func TestOpen_ErrorsContainNoPassword(t *testing.T) {
	for _, location := range []string{
		"s3://me:secret@bucket?colour=red",
		"s3://me:secret@bucket?endpoint=https://me:secret@s3.invalid",
		"s3://me:secret@bucket:port",
		"s3://bucket?endpoint=https://me:secret@s3.invalid&colour=red",
		"s3://bucket?endpoint=ftp://me:secret@s3.invalid",
	} {
		if _, _, err := openStores(location); err == nil || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", location, err)
		}
	}
}

func TestRedacted(t *testing.T) {
	for location, want := range map[string]string{
		"/var/backups/etcd": "/var/backups/etcd",
		"s3://bucket/prefix?endpoint=https://s3.example.com":    "s3://bucket/prefix?endpoint=https://s3.example.com",
		"s3://me:secret@bucket":                                 "s3://me:xxxxx@bucket",
		"s3://bucket?endpoint=https://me:secret@s3.example.com": "s3://bucket?endpoint=https%3A%2F%2Fme%3Axxxxx%40s3.example.com",
	} {
		if got := Redacted(location); got != want {
			t.Errorf("%s became %s", location, got)
		}
	}
}

func TestContent_NeedsIdentityIfARestoreReadsAnEncryptedFile(t *testing.T) {
	file := func(revision int64, encrypted bool) Backup {
		return Backup{Time: time.Unix(revision, 0), Revision: revision, Encrypted: encrypted}
	}
	ended := Content{Backups: []Backup{file(10, true), file(20, false)}}
	begun := Content{Backups: []Backup{file(10, false)}, Changes: []Backup{file(20, true)}}
	for revision, want := range map[int64]bool{10: true, 19: true, 20: false, 0: false} {
		if got := ended.NeedsIdentity(revision); got != want {
			t.Errorf("revision %d, after encryption has ended: got %t", revision, got)
		}
		if !begun.NeedsIdentity(revision) {
			t.Errorf("revision %d needs no key, although the newest users are encrypted", revision)
		}
	}
}
