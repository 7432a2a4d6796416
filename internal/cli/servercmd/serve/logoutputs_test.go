package serve

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestOutputs_RotatesFilesButNotLinks(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "server.log"), filepath.Join(dir, "link.log")
	if err := os.Symlink("target", link); err != nil {
		t.Fatal(err)
	}
	settings, _, err := config.Parse([]string{
		"--log-outputs=" + file + "," + link, "--enable-log-rotation",
		`--log-rotation-config-json={"maxsize": 1, "maxbackups": 2, "compress": true}`,
	}, nil, "etcd")
	if err != nil {
		t.Fatal(err)
	}
	out, closeAll, err := outputs(settings.Log)
	if err != nil {
		t.Fatal(err)
	}
	const lines, lineBytes = 4500, 1 << 10
	for range lines {
		if _, err := fmt.Fprintln(out, strings.Repeat("x", lineBytes-1)); err != nil {
			t.Fatal(err)
		}
	}
	closeAll()
	wait.For(t, "two compressed files, and no other rotated one", func() bool {
		rotated, _ := filepath.Glob(filepath.Join(dir, "server-*"))
		compressed, _ := filepath.Glob(filepath.Join(dir, "server-*.log.gz"))
		return len(rotated) == 2 && len(compressed) == 2
	})
	if info, err := os.Stat(file); err != nil || info.Size() > 1<<20 || info.Mode().Perm() != 0o600 {
		t.Errorf("the current file: %v, %v", info, err)
	}
	if info, err := os.Stat(link); err != nil || info.Size() != lines*lineBytes {
		t.Errorf("the file behind the link: %v, %v", info, err)
	}
}

func TestOutputs_SurviveOneThatFails(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	file := filepath.Join(t.TempDir(), "server.log")
	out, closeAll, err := outputs(config.Log{Outputs: []string{"/dev/full", file}})
	if err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(out, "line")
	closeAll()
	if got, err := os.ReadFile(file); string(got) != "line\n" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestOutputs_FailExactlyIfTheCheckSaysSo(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"stdout", "systemd/journal", os.DevNull, dir, dir + "/log", dir + "/log/below", dir + "/missing/log", dir + "/data/log"} {
		s, _, err := config.Parse([]string{
			"--log-outputs=" + name, "--data-dir=" + dir + "/data", "--listen-peer-urls=http://127.0.0.1:0",
			"--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://127.0.0.1:0",
		}, nil, "kvorum")
		if err != nil {
			t.Fatal(err)
		}
		found := server.Options{Settings: s}.Check(t.Context())
		_, closeAll, err := outputs(s.Log)
		if (err != nil) != (len(found.Start) > 0) {
			t.Errorf("%s: got %v, but the check has found %q", name, err, found.Start)
		}
		if err == nil {
			closeAll()
		}
	}
}
