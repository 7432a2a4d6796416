package audit

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
)

func TestReconfigure_KeepsEveryLineWholeAndInOrder(t *testing.T) {
	dir := t.TempDir()
	options := func(i int) Options { return Options{Path: filepath.Join(dir, fmt.Sprint(i/2)), MaxBytes: 1 << 30} }
	l := open(t, Options{Off: true})
	l.Add([]byte("before\n"))
	var want strings.Builder
	const changes, lines = 40, 500
	for i := range changes {
		var adding sync.WaitGroup
		if i > 0 {
			adding.Go(func() {
				for j := range lines {
					line := fmt.Sprintln(i, j)
					l.Add([]byte(line))
					want.WriteString(line)
				}
			})
		}
		if err := l.Reconfigure(options(i)); err != nil { // every other time with the same file
			t.Fatal(err)
		}
		if err := l.Reconfigure(Options{Path: dir}); err == nil {
			t.Fatal("a directory was accepted")
		}
		adding.Wait()
	}
	if err := l.Reconfigure(Options{Off: true}); err != nil || l.Enabled() {
		t.Fatal(err, l.Enabled())
	}
	l.Add([]byte("after\n"))
	l.Close()

	var got strings.Builder
	for i := 0; i < changes; i += 2 {
		text, err := os.ReadFile(options(i).Path)
		if err != nil || len(text) > 0 && text[len(text)-1] != '\n' {
			t.Fatalf("file %d is missing or torn: %v", i/2, err)
		}
		got.Write(text)
	}
	if got.String() != want.String() {
		t.Errorf("the files have %d bytes, which differ from the %d that were added", got.Len(), want.Len())
	}
}

func TestReconfigure_RescuesTheLinesOfAnUnwritableFile(t *testing.T) {
	gone, path := filepath.Join(t.TempDir(), "gone"), filepath.Join(t.TempDir(), "audit.log")
	if err := os.Mkdir(gone, 0o700); err != nil {
		t.Fatal(err)
	}
	l := open(t, Options{Path: filepath.Join(gone, "audit.log")})
	if err := os.RemoveAll(gone); err != nil {
		t.Fatal(err)
	}
	l.Add([]byte("kept\n"))
	for _, o := range []Options{{Off: true}, {Path: path, MaxBytes: 1 << 20}} {
		if err := l.Reconfigure(o); err != nil {
			t.Fatal(err)
		}
	}
	l.Close()
	if text, err := os.ReadFile(path); string(text) != "kept\n" {
		t.Errorf("%q, %v", text, err)
	}
}
