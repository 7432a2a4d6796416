package member

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Random changes have the same effect on an overlay as on a copy of the file system below it,
// which itself does not change.
func TestOverlay_BehavesLikeACopy(t *testing.T) {
	for seed := range uint64(100) {
		testOverlay(t, rand.New(rand.NewPCG(seed, 1)))
	}
}

func testOverlay(t *testing.T, rng *rand.Rand) {
	t.Helper()
	below, copied := vfs.NewMem(), vfs.NewMem()
	name := func() string { return fmt.Sprintf("/d%d/f%d", rng.IntN(3), rng.IntN(4)) }
	write := func(fs vfs.FS, name, text string) error {
		f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		_, err = f.Write([]byte(text))
		return errors.Join(err, f.Close())
	}
	for d := range 3 {
		for _, fs := range []vfs.FS{below, copied} {
			if err := fs.MkdirAll(fmt.Sprint("/d", d), 0o700); err != nil {
				t.Fatal(err)
			}
		}
	}
	for i := range 6 {
		at, text := name(), fmt.Sprint("below", i)
		if err := errors.Join(write(below, at, text), write(copied, at, text)); err != nil {
			t.Fatal(err)
		}
	}
	before := everything(t, below)
	overlay := newOverlay(below)
	for i := range 30 {
		from, to, text := name(), name(), fmt.Sprint("new", i)
		kind := rng.IntN(5)
		change := func(fs vfs.FS) error {
			switch kind {
			case 0:
				return write(fs, to, text)
			case 1:
				return fs.Remove(from)
			case 2:
				return fs.Rename(from, to)
			case 3:
				return fs.Link(from, to)
			default:
				f, err := fs.OpenReadWrite(to, vfs.WriteCategoryUnspecified)
				if err != nil {
					return err
				}
				_, err = f.WriteAt([]byte(text), 2)
				return errors.Join(err, f.Close())
			}
		}
		got, want := change(overlay), change(copied)
		if (got == nil) != (want == nil) {
			t.Fatalf("change %d of kind %d, %s to %s: %v, want %v", i, kind, from, to, got, want)
		}
		if got, want := everything(t, overlay), everything(t, copied); got != want {
			t.Fatalf("after change %d of kind %d, %s to %s:\n%s\nwant\n%s", i, kind, from, to, got, want)
		}
	}
	if after := everything(t, below); after != before {
		t.Errorf("the file system below has changed:\n%s\nwas\n%s", after, before)
	}
}

// everything returns all names with their content.
func everything(t *testing.T, fs vfs.FS) (text string) {
	t.Helper()
	for d := range 3 {
		dir := fmt.Sprint("/d", d)
		names, err := fs.List(dir)
		if err != nil {
			t.Fatal(err)
		}
		slices.Sort(names)
		for _, name := range names {
			f, err := fs.Open(fs.PathJoin(dir, name))
			if err != nil {
				t.Fatal(err)
			}
			b, err := io.ReadAll(f)
			if err = errors.Join(err, f.Close()); err != nil {
				t.Fatal(err)
			}
			text += fmt.Sprintf("%s/%s %s\n", dir, name, b)
		}
	}
	return text
}
