package local

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/system/certificate"
	"github.com/kvorum/kvorum/internal/system/datadir"
)

func TestRunningAt_FindsTheDirectoryOfTheListener(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has /proc/net/tcp")
	}
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{datadir.Identity, "LOCK"} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())

	if got := runningAt([]string{"192.0.2.1:" + port, "https://127.0.0.1:" + port}); !slices.Equal(got, []string{dir}) {
		t.Errorf("found %q, want %s", got, dir)
	}
	if got := runningAt([]string{"192.0.2.1:" + port, "127.0.0.1:0"}); got != nil {
		t.Errorf("found %q at other addresses", got)
	}

	ca := certificate.ClientFile(certificate.Dir(dir))
	if err := errors.Join(os.MkdirAll(filepath.Dir(ca), 0o700), os.WriteFile(ca, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	if got := RunningCAFiles([]string{"https://127.0.0.1:" + port, "https://127.0.0.1:0"}); !slices.Equal(got, []string{ca}) {
		t.Errorf("trusts %q for this machine, want %s", got, ca)
	}
	if got := RunningCAFiles([]string{"https://127.0.0.1:" + port, "https://192.0.2.1:" + port}); len(got) > 0 {
		t.Errorf("trusts %q for another machine", got)
	}
}

func TestDescriptors_AreTheLowestUpToTheLimit(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux has /proc/self/fd")
	}
	for range firstFiles {
		f, err := os.Open(os.DevNull)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
	}
	if got := descriptors("/proc/self/fd", firstFiles); len(got) != firstFiles || !slices.Equal(got[:3], []string{"0", "1", "2"}) {
		t.Errorf("the first descriptors are %q", got)
	}
	if got := descriptors("/proc/self/fd", allFiles); len(got) <= firstFiles {
		t.Errorf("all descriptors are %q", got)
	}
}

func TestListener_OfAnotherLoginUserIsNotTrusted(t *testing.T) {
	for owner, want := range map[int]bool{0: true, 999: true, 1000: false, 1001: true, 65534: false} {
		if got := (listener{owner: owner}).trustedBy(1001); got != want {
			t.Errorf("a listener of user %d: trusted is %t", owner, got)
		}
	}
}

func FuzzParseListener(f *testing.F) {
	f.Add("0: 0100007F:094B 00000000:0000 0A 00000000:00000000 00:00000000 00000000 998 0 4711 1")
	f.Fuzz(func(t *testing.T, line string) {
		if l, ok := parseListener(line); ok && !l.address.IsValid() {
			t.Errorf("%q has the address %v", line, l.address)
		}
	})
}
