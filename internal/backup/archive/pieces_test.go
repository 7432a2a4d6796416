package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/testenv"
)

const (
	someRows = 20_000
	rowBytes = 1000
)

// database returns a writer for a file with the rows in [from, to) but those that are left out. Each has the size rowBytes, and cannot be compressed.
func database(t *testing.T, from, to int, without ...int) *etcdfile.Writer {
	t.Helper()
	value := make([]byte, rowBytes)
	w, err := etcdfile.NewWriter([]etcdfile.Bucket{{Name: "key", Pairs: func(visit func(key, value []byte) error) error {
		for i := from; i < to; i++ {
			if slices.Contains(without, i) {
				continue
			}
			rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16)}).Read(value)
			if err := visit(binary.BigEndian.AppendUint64(nil, uint64(i)), value); err != nil {
				return err
			}
		}
		return nil
	}}})
	must(t, err)
	return w
}

// checkContent compares the content of a backup with a file.
func checkContent(t *testing.T, a *Archive, b Backup, want *etcdfile.Writer) {
	t.Helper()
	got, wanted := sha256.New(), sha256.New()
	must(t, a.Read(t.Context(), b, got))
	must(t, want.WriteSnapshot(wanted))
	if !bytes.Equal(got.Sum(nil), wanted.Sum(nil)) {
		t.Errorf("the content of %s has changed", b.name())
	}
}

func savePieces(t *testing.T, a *Archive, at time.Time, revision int64, file *etcdfile.Writer) Backup {
	t.Helper()
	b, err := a.SavePieces(t.Context(), Backup{Time: at, Revision: revision}, file)
	must(t, err)
	return b
}

func pieceFiles(t *testing.T, a *Archive) []string {
	t.Helper()
	all, err := a.pieces.list(t.Context(), "")
	must(t, err)
	return slices.Sorted(maps.Keys(all))
}

// observedStore counts what is sent, and fails when refuse says so.
type observedStore struct {
	store
	sent   atomic.Int64
	refuse func(name string) error
}

func observe(a *Archive) *observedStore {
	s := &observedStore{store: a.pieces, refuse: func(string) error { return nil }}
	a.pieces = s
	return s
}

func (s *observedStore) put(ctx context.Context, name string, from io.Reader) error {
	if err := s.refuse(name); err != nil {
		return err
	}
	return s.store.put(ctx, name, io.TeeReader(from, writerFunc(func(b []byte) (int, error) {
		s.sent.Add(int64(len(b)))
		return len(b), nil
	})))
}

func TestSavePieces_TheNextBackupAddsOnlyWhatHasChanged(t *testing.T) {
	testenv.Full(t)
	plainAndEncrypted(t, testAddsOnlyWhatHasChanged)
}

func testAddsOnlyWhatHasChanged(t *testing.T, o Options) {
	a := open(t, o)
	sent := observe(a)
	first, second := database(t, 0, someRows), database(t, 0, someRows+100, 5, 6, someRows/2)
	b1 := savePieces(t, a, noon, 1, first)
	if all := sent.sent.Swap(0); all != b1.Added || all != b1.Size || all < someRows*rowBytes {
		t.Errorf("the first backup has sent %d bytes: %+v", all, b1)
	}
	b2 := savePieces(t, a, noon.Add(time.Hour), 2, second)
	if more := sent.sent.Load(); more != b2.Added || more > b2.Size/4 || b2.Size < someRows*rowBytes {
		t.Errorf("the second backup has sent %d bytes: %+v", more, b2)
	}
	var file bytes.Buffer
	must(t, second.WriteSnapshot(&file))
	whole := save(t, a, noon.Add(2*time.Hour), 3, file.Bytes())

	all := list(t, a)
	b1.Added, b2.Added = 0, 0
	if !slices.Equal(all, []Backup{b1, b2, whole}) || b1.Encrypted != (o.Recipients != nil) {
		t.Errorf("the archive contains %+v", all)
	}
	for i, want := range []*etcdfile.Writer{first, second, second} {
		checkContent(t, a, all[i], want)
		o.IdentityFile = ""
		must(t, open(t, o).Check(t.Context(), all[i]))
		if err := open(t, o).Read(t.Context(), all[i], io.Discard); errors.Is(err, ErrNoIdentity) != all[i].Encrypted {
			t.Errorf("without a private key: %v", err)
		}
	}
	if left := files(t, a); slices.ContainsFunc(left, func(name string) bool { return strings.Contains(name, "-0.") }) {
		t.Errorf("left: %v", left)
	}
}

// With another key, nothing has the name of before.
func TestSavePieces_NamesDependOnThePublicKeys(t *testing.T) {
	contents := func(recipients ...string) map[string]bool {
		a := open(t, Options{Location: t.TempDir(), Recipients: recipients})
		savePieces(t, a, noon, 1, database(t, 0, 1000))
		all := map[string]bool{}
		for _, name := range pieceFiles(t, a) {
			p, ok := parsePiece(name)
			if !ok || p.encrypted() != (len(recipients) > 0) {
				t.Errorf("the piece %s", name)
			}
			all[p.content] = true
		}
		return all
	}
	var keys []string
	for range 2 {
		//lint:ignore SA1019 Users have X25519 keys.
		key, err := age.GenerateX25519Identity()
		must(t, err)
		keys = append(keys, key.Recipient().String())
	}
	plain, one, both := contents(), contents(keys[0]), contents(keys...)
	for id := range one {
		if plain[id] || both[id] {
			t.Errorf("%s occurs twice", id)
		}
	}
	if !maps.Equal(both, contents(keys[1], keys[0])) {
		t.Error("the order of the keys matters")
	}
}

func TestSavePieces_ContinuesAfterAFailure(t *testing.T) {
	testenv.Full(t)
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		store := observe(a)
		broken := errors.New("the connection is broken")
		store.refuse = func(string) error {
			if store.sent.Load() > someRows*rowBytes/2 {
				return broken
			}
			return nil
		}
		file := database(t, 0, someRows)
		if _, err := a.SavePieces(t.Context(), Backup{Time: noon, Revision: 1}, file); !errors.Is(err, broken) {
			t.Fatalf("got %v", err)
		}
		if left := files(t, a); len(left) > 0 || len(list(t, a)) > 0 {
			t.Errorf("left: %v", left)
		}
		// One of the pieces was damaged before it was read back.
		damaged := pieceFiles(t, a)[3]
		must(t, a.pieces.(*observedStore).store.put(t.Context(), damaged, strings.NewReader("?")))

		store.refuse = func(string) error { return nil }
		if _, err := a.SavePieces(t.Context(), Backup{Time: noon, Revision: 1}, file); err == nil || !strings.Contains(err.Error(), damaged) {
			t.Errorf("with a damaged piece: %v", err)
		}
		b := savePieces(t, a, noon, 1, file)
		if sent := store.sent.Load(); sent > b.Size*5/4 {
			t.Errorf("%d bytes were sent for a backup of %d", sent, b.Size)
		}
		checkContent(t, a, b, file)
	})
}

func TestSavePieces_LeavesNothingOnAFullDisk(t *testing.T) {
	testenv.Parallel(t)
	for name, full := range map[string]error{
		"directory": &os.PathError{Op: "write", Path: "piece", Err: syscall.ENOSPC},
		"bucket":    &s3Error{status: http.StatusInsufficientStorage},
	} {
		t.Run(name, func(t *testing.T) {
			a := open(t, Options{Location: t.TempDir()})
			store := observe(a)
			b := savePieces(t, a, noon, 1, database(t, 0, 3000))
			before := pieceFiles(t, a)
			store.sent.Store(0)
			store.refuse = func(string) error {
				if store.sent.Load() > 3000*rowBytes {
					return full
				}
				return nil
			}
			if _, err := a.SavePieces(t.Context(), Backup{Time: noon, Revision: 2}, database(t, 0, 12_000)); !errors.Is(err, full) {
				t.Errorf("got %v", err)
			}
			if left := pieceFiles(t, a); !slices.Equal(left, before) {
				t.Errorf("%d pieces are left, %d were there before", len(left), len(before))
			}
			must(t, a.Check(t.Context(), b))
		})
	}
}

func TestRead_NamesTheDamagedPiece(t *testing.T) {
	testenv.Full(t)
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		file := database(t, 0, someRows)
		b := savePieces(t, a, noon, 1, file)
		name := pieceFiles(t, a)[4]
		check := func(want string) {
			t.Helper()
			for _, err := range []error{a.Read(t.Context(), b, io.Discard), a.Check(t.Context(), b)} {
				if err == nil || !strings.Contains(err.Error(), name+" "+want) || errors.Is(err, ErrUnreadable) {
					t.Errorf("got %v, want %q", err, want)
				}
			}
		}
		must(t, a.pieces.put(t.Context(), name, strings.NewReader("?")))
		check("does not match its checksum")
		must(t, a.pieces.remove(t.Context(), name))
		check("is missing")

		// The next backup stores it again.
		savePieces(t, a, noon.Add(time.Hour), 2, file)
		for _, b := range list(t, a)[1:] {
			must(t, a.Check(t.Context(), b))
		}
	})
}

// Damage must not pass from backup to backup.
func TestSavePieces_ReplacesDamagedPiecesOfEarlierBackups(t *testing.T) {
	testenv.Full(t)
	const rows = 3000
	save := func(a *Archive, n int) Backup {
		t.Helper()
		return savePieces(t, a, noon.Add(time.Duration(n)*time.Hour), int64(n+1), database(t, 0, rows+n))
	}
	t.Run("truncated", func(t *testing.T) {
		a := open(t, Options{Location: t.TempDir()})
		save(a, 0)
		must(t, a.pieces.put(t.Context(), pieceFiles(t, a)[1], strings.NewReader("")))
		b := save(a, 1)
		must(t, a.Check(t.Context(), b))
		if b.Damaged != 1 {
			t.Errorf("%d pieces were found to be damaged", b.Damaged)
		}
	})
	t.Run("changed", func(t *testing.T) {
		dir := t.TempDir()
		a := open(t, Options{Location: dir})
		save(a, 0)
		path := filepath.Join(dir, piecesDir, pieceFiles(t, a)[1])
		content, err := os.ReadFile(path)
		must(t, err)
		content[len(content)/2]++
		must(t, os.WriteFile(path, content, 0o600))
		found := 0
		var b Backup
		for n := range checkGroups {
			b = save(a, n+1)
			found += b.Damaged
		}
		must(t, a.Check(t.Context(), b))
		if found != 1 {
			t.Errorf("damage was found %d times", found)
		}
	})
}

func TestRead_SaysThatTheBackupWasDeletedMeanwhile(t *testing.T) {
	testenv.Parallel(t)
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		old := savePieces(t, a, noon, 1, database(t, 0, 12_000))
		savePieces(t, a, noon.Add(time.Hour), 2, database(t, 50_000, 50_001))
		var once sync.Once
		a.progress = func(int64, int64) {
			once.Do(func() {
				if err := a.Prune(t.Context(), Retention{Count: 1}, time.Now().Add(unneededAge+time.Hour)); err != nil {
					t.Error(err)
				}
			})
		}
		if err := a.Read(t.Context(), old, io.Discard); !errors.Is(err, ErrUnreadable) || !strings.Contains(err.Error(), "deleted this backup while it was being read") {
			t.Errorf("got %v", err)
		}
	})
}

func TestRead_RefusesNamesOfOtherFiles(t *testing.T) {
	a := open(t, Options{Location: t.TempDir()})
	b := Backup{Time: noon, Revision: 1, Pieces: true, Size: 7}
	_, err := a.saveFile(t.Context(), b, writes([]byte("../../secret\n")))
	must(t, err)
	if err := a.Read(t.Context(), b, io.Discard); err == nil || !strings.Contains(err.Error(), "is not a valid piece") {
		t.Errorf("got %v", err)
	}
}

// unsteadyStore fails each first attempt to read a file.
type unsteadyStore struct {
	store
	failed map[string]bool
	mu     chan struct{}
}

func (s *unsteadyStore) get(ctx context.Context, name string) (io.ReadCloser, error) {
	s.mu <- struct{}{}
	defer func() { <-s.mu }()
	if !s.failed[name] {
		s.failed[name] = true
		return nil, errors.New("the connection is broken")
	}
	return s.store.get(ctx, name)
}

func TestRead_ContinuesAtTheSamePiece(t *testing.T) {
	testenv.Parallel(t)
	a := open(t, Options{Location: t.TempDir()})
	file := database(t, 0, someRows)
	b := savePieces(t, a, noon, 1, file)
	a.pieces, a.pause = &unsteadyStore{a.pieces, map[string]bool{}, make(chan struct{}, 1)}, 1
	checkContent(t, a, b, file)
}

func TestArchive_PruneKeepsPiecesThatAreNeeded(t *testing.T) {
	testenv.Full(t)
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		savePieces(t, a, noon, 1, database(t, 0, someRows))
		newest := savePieces(t, a, noon.Add(time.Hour), 2, database(t, 0, someRows, 5))
		pieces := len(pieceFiles(t, a))
		prune := func(now time.Time) int {
			t.Helper()
			must(t, a.Prune(t.Context(), Retention{Count: 1}, now))
			must(t, a.Check(t.Context(), newest))
			return len(pieceFiles(t, a))
		}
		if left := prune(time.Now()); left != pieces || len(list(t, a)) != 1 {
			t.Errorf("%d of %d young pieces are left", left, pieces)
		}

		later := time.Now().Add(unneededAge + time.Minute)
		begun := Backup{Time: later, Revision: 3, Pieces: true}
		must(t, a.store.put(t.Context(), begun.name(), strings.NewReader("")))
		if left := prune(later); left != pieces {
			t.Errorf("%d of %d pieces are left while a backup is made", left, pieces)
		}
		must(t, a.store.remove(t.Context(), begun.name()))
		if left := prune(later); left >= pieces {
			t.Errorf("%d of %d pieces are left at the end", left, pieces)
		}
	})
}

// slowStore needs longer to delete a file than a server that shuts down would wait.
type slowStore struct{ store }

func (s slowStore) remove(ctx context.Context, name string) error {
	select {
	case <-time.After(discardTimeout + 100*time.Millisecond):
		return s.store.remove(ctx, name)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestArchive_PruneDeletesPiecesAlthoughDeletingIsSlow(t *testing.T) {
	testenv.Full(t)
	later := time.Now().Add(unneededAge + time.Hour) // files have real times
	synctest.Test(t, func(t *testing.T) { testPruneWithSlowDeletions(t, later) })
}

func testPruneWithSlowDeletions(t *testing.T, later time.Time) {
	a := open(t, Options{Location: t.TempDir()})
	a.store = slowStore{a.store}
	savePieces(t, a, noon, 1, database(t, 0, 3000))
	newest := savePieces(t, a, later, 2, database(t, 5000, 8000))
	pieces := len(pieceFiles(t, a))
	// What is left if deleting the empty list has failed.
	begun := newest
	begun.Size = 0
	must(t, a.store.put(t.Context(), begun.name(), strings.NewReader("")))
	must(t, a.Prune(t.Context(), Retention{Count: 1}, later))
	if left := len(pieceFiles(t, a)); left >= pieces || len(files(t, a)) != 2 {
		t.Errorf("%d of %d pieces are left, and %v", left, pieces, files(t, a))
	}
	must(t, a.Check(t.Context(), newest))
}

func TestSavePieces_NoticesThatAPieceWasDeletedMeanwhile(t *testing.T) {
	testenv.Parallel(t)
	a := open(t, Options{Location: t.TempDir()})
	store := observe(a)
	savePieces(t, a, noon, 1, database(t, 0, someRows))
	old := pieceFiles(t, a)[4]
	store.refuse = func(string) error { return store.remove(t.Context(), old) }
	if _, err := a.SavePieces(t.Context(), Backup{Time: noon, Revision: 2}, database(t, 0, someRows+1)); err == nil || !strings.Contains(err.Error(), old+" was deleted concurrently") {
		t.Errorf("got %v", err)
	}
}
