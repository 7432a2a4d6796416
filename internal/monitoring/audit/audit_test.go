package audit

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func open(t *testing.T, o Options) *Log {
	t.Helper()
	if o.MaxBytes == 0 {
		o.MaxBytes = 1 << 30
	}
	l, err := Open(o)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func read(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

func TestAppendText_IsUnambiguous(t *testing.T) {
	seen := map[string]string{}
	for text, want := range map[string]string{
		"/app/colour":                          `/app/colour`,
		"Größe 日":                              `Größe 日`,
		`say "hi"`:                             `say "hi"`,
		"\x00":                                 `\x00`,
		`\x00`:                                 `\\x00`,
		"a\nb":                                 `a\x0ab`,
		"\xff\xfe":                             `\xff\xfe`,
		"\u202e":                               `\xe2\x80\xae`, // would reverse the rest of the line in a terminal
		"\ufffd":                               "\ufffd",
		"é"[:1]:                                `\xc3`,
		"":                                     "",
		"end\x7f":                              `end\x7f`,
		"\xe2\x80é\x80ab":                      `\xe2\x80é\x80ab`,
		strings.Repeat("x", textMax):           strings.Repeat("x", textMax),
		strings.Repeat("x", textMax) + "\n+12": strings.Repeat("x", textMax) + `\+4`,
	} {
		var got string
		if err := json.Unmarshal(AppendText(nil, text), &got); err != nil || got != want {
			t.Errorf("%q is shown as %s, %v; want %s", text, got, err, want)
		}
		if !bytes.Equal(AppendText(nil, text), AppendText(nil, []byte(text))) {
			t.Errorf("%q differs as bytes", text)
		}
		if other, ok := seen[got]; ok {
			t.Errorf("%q and %q are shown alike", text, other)
		}
		seen[got] = text
	}
}

// All lines arrive in order, whole, and in files of a limited size and number.
func TestLog_Rotates(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	old := filepath.Join(filepath.Dir(path), "audit-20200102T030405.000Z.log")
	other := filepath.Join(filepath.Dir(path), "audit-notes.log")
	for name, text := range map[string]string{path: `{"cut`, old: "old\n", other: "other\n"} {
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	l := open(t, Options{Path: path, MaxBytes: 100, MaxFiles: 3, MaxAge: time.Hour})
	if _, err := os.Stat(old); err == nil {
		t.Error("a file of 2020 was kept")
	}
	const lines = 50
	for i := range lines {
		l.Add(fmt.Appendf(nil, "line %02d\n", i))
	}
	long := strings.Repeat("x", 200) + "\n"
	l.Add([]byte(long))
	l.Add([]byte("last\n"))
	l.Close()

	files, err := filepath.Glob(filepath.Join(filepath.Dir(path), "audit-2*.log"))
	if err != nil || len(files) != 3 {
		t.Fatalf("%d full files are left, %v", len(files), err)
	}
	slices.Sort(files)
	var all string
	for _, name := range append(files, path) {
		text := read(t, name)
		if len(text) > 100 && text != long || !strings.HasSuffix(text, "\n") {
			t.Errorf("%s: %q", name, text)
		}
		info, err := os.Stat(name)
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: mode %v, %v", name, info.Mode(), err)
		}
		all += text
	}
	var want string
	for i := range lines {
		want += fmt.Sprintf("line %02d\n", i)
	}
	if want += long + "last\n"; !strings.HasSuffix(want, all) || len(all) < len(long)+50 {
		t.Errorf("the files contain\n%s", all)
	}
	read(t, other)
}

// A crash may cut the last line. The next one is not part of it.
func TestLog_CompletesCutLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.log")
	if err := os.WriteFile(path, []byte("{}\n{cut"), 0o600); err != nil {
		t.Fatal(err)
	}
	l := open(t, Options{Path: path})
	l.Add([]byte("{}\n"))
	l.Close()
	if got := read(t, path); got != "{}\n{cut\n{}\n" {
		t.Errorf("%q", got)
	}
}

// While the file cannot be written, lines wait. Those that are too many are lost, which the
// file, the metric and the server's log say.
func TestLog_FileError(t *testing.T) { synctest.Test(t, testFileError) }

func testFileError(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "dir")
	path := filepath.Join(dir, "audit.log")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	metrics := new(metric.Registry)
	var logged bytes.Buffer
	l := open(t, Options{Path: path, Metrics: metrics, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
	l.Add([]byte("first\n"))
	wait.For(t, "the first line", func() bool { return read(t, path) != "" })
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}

	line := append(bytes.Repeat([]byte("x"), 1<<20), '\n')
	for metrics.Value("kvorum_audit_lost_records_total") < 3 {
		l.Add(line)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "the lines that have waited", func() bool {
		b, err := os.ReadFile(path)
		return err == nil && bytes.Contains(b, []byte(`"lost":`))
	})
	l.Add([]byte("last\n"))
	l.Close()
	text := read(t, path)
	if n := strings.Count(text, string(line)); float64(n) != metrics.Value("kvorum_audit_records_total")-2 || n < 8 {
		t.Errorf("%d lines were written, and %v accepted", n, metrics.Value("kvorum_audit_records_total"))
	}
	if tail := text[strings.LastIndex(text, "xx\n")+3:]; !strings.Contains(tail, `,"lost":`+fmt.Sprint(metrics.Value("kvorum_audit_lost_records_total"))+"}\nlast\n") {
		t.Errorf("the file ends with %q", tail)
	}
	for _, want := range []string{"cannot write the audit log", "can be written again", "records are missing"} {
		if strings.Count(logged.String(), want) != 1 {
			t.Errorf("%q is missing in the log, or repeated:\n%s", want, logged.String())
		}
	}
}

func TestOpen_Refuses(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	if err := os.Symlink("/dev/null", link); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{dir, "/dev/null", link, filepath.Join(dir, "missing", "audit.log")} {
		if _, err := Open(Options{Path: path, MaxBytes: 1}); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: %v", path, err)
		}
	}
}
