package folder

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/system/durable"
)

// odd are names and values that files, YAML, JSON or shells treat specially.
var odd = []string{
	"", ".", "..", "../../etc/passwd", "/", "//", "a/", "/a", "a//b", "~", "null", "true", "yes", "010", "1e3", "5432", "0x1F", "2026-12-24", "=", "<<", "%", "%%", "%41", "a%", "a b", " a ",
	"a\nb", "a\n", "\n", "\r\n", "\ta\nb\n", "a\tb", "\t", "\x00", "\xff\xfe", "\u2028", "\ufeff", "\u0085", "é", "日本語", "😀", "-", "- a", "? a", ": ", "a: b", "#", "a #b", "*a", "&a", "!a", "|", ">", "'", `"`, `\`, `\n`,
	"$HOME", "`id`", "$(id)", "{a}", "[a]", "{{.}}", "base64:YQ==", "base64:", ".hidden", "CON", "a:b", "a\\b", strings.Repeat("x", 200), "keys", "revision", "value", "key",
}

func random(r *rand.Rand, n int) Folder {
	text := func() string {
		switch r.IntN(6) {
		case 0:
			b := make([]byte, r.IntN(20))
			for i := range b {
				b[i] = byte(r.Uint32())
			}
			return string(b)
		case 1:
			return odd[r.IntN(len(odd))] + odd[r.IntN(len(odd))]
		case 2:
			return odd[r.IntN(len(odd))] + "/" + odd[r.IntN(len(odd))]
		}
		return odd[r.IntN(len(odd))]
	}
	f := Folder{Revision: r.Int64N(1000), Keys: map[string]Entry{}}
	for range n {
		e := Entry{Value: []byte(text())}
		if r.IntN(10) == 0 {
			e.Lease, e.TTL = 1+r.Int64(), r.Int64N(100)
		}
		f.Keys[text()] = e
	}
	return f
}

func TestDocuments_RoundTrip(t *testing.T) {
	for seed := range uint64(300) {
		f := random(rand.New(rand.NewPCG(seed, 0)), 20)
		for _, format := range []fileformat.Format{fileformat.YAML, fileformat.JSON} {
			text, err := Encode(f, format, "a title")
			if err != nil {
				t.Fatal(err)
			}
			got, err := Decode(text, format)
			if diff := cmp.Diff(f, got, cmpopts.EquateEmpty()); err != nil || diff != "" {
				t.Fatalf("seed %d, %s: %v\n%s\n%s", seed, format, err, diff, text)
			}
		}
	}
}

func TestDirectory_RoundTrip(t *testing.T) {
	parent := t.TempDir()
	dir := filepath.Join(parent, "config")
	for seed := range uint64(10) { // each time, the files of the last one are replaced
		f := random(rand.New(rand.NewPCG(seed, 1)), 30)
		maps.DeleteFunc(f.Keys, func(key string, _ Entry) bool { // longer than the name of a file
			return slices.ContainsFunc(strings.Split(key, "/"), func(part string) bool { return len(fileName(part, false)) > 250 })
		})
		if _, err := Write(dir, f, nil); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		got, err := Read(dir)
		if diff := cmp.Diff(f, got, cmpopts.EquateEmpty()); err != nil || diff != "" {
			t.Fatalf("seed %d: %v\n%s", seed, err, diff)
		}
		if c, err := Write(dir, f, nil); err != nil || c != (Changes{}) {
			t.Fatalf("seed %d: writing the same again changes %+v, %v", seed, c, err)
		}
	}
	if all, err := os.ReadDir(parent); err != nil || len(all) != 1 {
		t.Errorf("files beside the directory: %v, %v", all, err)
	}
}

func TestVariables_RoundTrip(t *testing.T) {
	f := Folder{Revision: 7, Keys: map[string]Entry{}}
	for i, text := range odd {
		if isText(text) && text != "" { // a variable for each
			f.Keys[fmt.Sprint("k", i, text)] = Entry{Value: []byte(text)}
		}
	}
	text, err := Encode(f, fileformat.Env, "a title")
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(text, fileformat.Env)
	if diff := cmp.Diff(f, got, cmpopts.EquateEmpty()); err != nil || diff != "" {
		t.Errorf("%v\n%s\n%s", err, diff, text)
	}
	for _, keys := range []map[string]Entry{
		{"a/b": {}, "A_B": {}},
		{"a": {Value: []byte{0}}},
		{"a": {Lease: 1}},
	} {
		if text, err := Encode(Folder{Keys: keys}, fileformat.Env, ""); err == nil {
			t.Errorf("%v is written as %s", keys, text)
		}
	}
}

func TestDecode_ByHand(t *testing.T) {
	want := map[string]string{"colour": "blue", "db/host": "10.0.0.1", "db/port": "0800", "empty": "", "on": "yes"}
	for format, text := range map[fileformat.Format]string{
		fileformat.YAML: "\ufeffcolour: blue\r\ndb:\r\n  host: 10.0.0.1\r\n  port: 0800\r\nempty:\r\non: yes\r\n",
		fileformat.JSON: "{\n\t\"colour\": \"blue\",\n\t\"db\": {\"host\": \"10.0.0.1\", \"port\": \"0800\"}, \"empty\": null, \"on\": \"yes\"}",
	} {
		f, err := Decode([]byte(text), format)
		got := map[string]string{}
		for key, e := range f.Keys {
			got[key] = string(e.Value)
		}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%s: %v\n%s", format, err, diff)
		}
	}
	f, err := Decode([]byte("export A=b # comment\r\nB = 'c d'\n\nC=\"e\\nf\"\n"), fileformat.Env)
	if err != nil || string(f.Keys["A"].Value) != "b" || string(f.Keys["B"].Value) != "c d" || string(f.Keys["C"].Value) != "e\nf" {
		t.Errorf("%+v, %v", f, err)
	}
}

func TestDecode_Errors(t *testing.T) {
	for _, test := range []struct {
		format     fileformat.Format
		text, want string
	}{
		{fileformat.YAML, "", "empty"},
		{fileformat.YAML, "a", "line 1: expected keys"},
		{fileformat.YAML, "a: b\n---\nc: d\n", "second document"},
		{fileformat.YAML, "a: b\na: c\n", `line 2: "a" is given twice`},
		{fileformat.YAML, "a/b: c\na:\n  b: d\n", `line 3: the key "a/b" is given twice`},
		{fileformat.YAML, "a:\n\tb: c\n", "line 2 begins with a tab"},
		{fileformat.YAML, "keys:\n  a: {valu: b}\n", `line 2: unknown field "valu"`},
		{fileformat.YAML, "revision: x\nkeys: {a: b}\n", `line 1: revision "x"`},
		{fileformat.JSON, `{"a": "b",`, "ends too early"},
		{fileformat.JSON, "{\n\"a\": b}", "line 2: not JSON"},
		{fileformat.JSON, "{\"a\": 1,\n\nb: 2}", "line 3: not JSON"},
		{fileformat.JSON, `{"a": "b"} x`, "unexpected data"},
		{fileformat.JSON, "{}\n\n}", "line 3: unexpected data"},
		{fileformat.JSON, `{"a": "b", "a": "c"}`, "twice"},
		{fileformat.JSON, strings.Repeat(`{"a":`, 100_000), "too deeply"},
		{fileformat.Env, "A=b\nB\n", `line 2: expected NAME=value, got "B"`},
		{fileformat.Env, "A=\"b\nc\n", "line 1: the closing quote is missing"},
		{fileformat.Env, "A=\"b\nc\"\nA=d\n", `line 3: the key "A" is given twice`},
		{fileformat.YAML, "a: \xff", "UTF-8"},
	} {
		if _, err := Decode([]byte(test.text), test.format); err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s %.40q: %v, want %s", test.format, test.text, err, test.want)
		}
	}
}

func TestWrite_KeepsForeignFiles(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "notes"), []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Write(dir, Folder{}, nil); !errors.Is(err, ErrForeign) {
		t.Errorf("Write returns %v", err)
	}
	if text, _ := os.ReadFile(filepath.Join(dir, "notes")); string(text) != "mine" {
		t.Errorf("the file contains %q", text)
	}
}

func TestWrite_KeepsWhatItHasNotMade(t *testing.T) {
	dir := t.TempDir()
	read := func(name string) string {
		text, _ := os.ReadFile(filepath.Join(dir, name))
		return string(text)
	}
	write := func(want error, keys ...string) {
		t.Helper()
		f := Folder{Keys: map[string]Entry{}}
		for _, key := range keys {
			f.Keys[key] = Entry{Value: []byte("theirs")}
		}
		if _, err := Write(dir, f, nil); !errors.Is(err, want) {
			t.Fatalf("Write returns %v, want %v", err, want)
		}
	}
	write(nil, "a", "b/c")
	if err := os.WriteFile(filepath.Join(dir, "notes"), []byte("mine"), 0o600); err != nil {
		t.Fatal(err)
	}
	write(nil, "a")
	if read("notes") != "mine" || read("a") != "theirs" || read("b/c") != "" {
		t.Errorf("notes: %q, a: %q, b/c: %q", read("notes"), read("a"), read("b/c"))
	}
	write(ErrNoKeys)
	if read("a") == "" {
		t.Error("a folder without keys deletes the files")
	}
}

// TestRead_RefusesAPart lets a directory that is in the way interrupt the first export.
func TestRead_RefusesAPart(t *testing.T) {
	dir := t.TempDir()
	f := Folder{Keys: map[string]Entry{"a": {}, "b": {}, "c": {}}}
	obstacle := filepath.Join(dir, "b", ".obstacle")
	if err := os.MkdirAll(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Write(dir, f, nil); err == nil {
		t.Fatal("Write returns no error")
	}
	if got, err := Read(dir); err == nil {
		t.Errorf("Read returns %v", got)
	}
	if err := os.RemoveAll(filepath.Dir(obstacle)); err != nil {
		t.Fatal(err)
	}
	if _, err := Write(dir, f, nil); err != nil {
		t.Fatal(err)
	}
	if got, err := Read(dir); err != nil || len(got.Keys) != 3 {
		t.Errorf("Read returns %v, %v", got, err)
	}
}

// TestWrite_TwoAtOnce has two exports of different revisions, of which one must win in all files.
func TestWrite_TwoAtOnce(t *testing.T) {
	dir := t.TempDir()
	names := []string{"a", "b", "c/d"}
	for round := range 30 {
		var both sync.WaitGroup
		for i := range 2 {
			both.Go(func() {
				value := bytes.Repeat([]byte{byte('a' + 2*(round%10) + i)}, 100_000+i)
				f := Folder{Revision: int64(1 + i), Keys: map[string]Entry{}}
				for _, name := range names {
					f.Keys[name] = Entry{Value: value}
				}
				if _, err := Write(dir, f, nil); err != nil {
					t.Error(err)
				}
				if err := (durable.Replacer{}).WriteFile(filepath.Join(dir, ".document"), durable.Bytes(value)); err != nil {
					t.Error(err)
				}
			})
		}
		both.Wait()
		f, err := Read(dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			if value := f.Keys[name].Value; len(value) != 99_999+int(f.Revision) || bytes.Count(value, value[:1]) != len(value) {
				t.Fatalf("revision %d: %s has %d bytes, of which %d are equal", f.Revision, name, len(value), bytes.Count(value, value[:1]))
			}
		}
		if text, err := os.ReadFile(filepath.Join(dir, ".document")); err != nil || bytes.Count(text, text[:1]) != len(text) {
			t.Fatalf("the document is mixed: %v", err)
		}
	}
}

// TestWrite_WhereCaseIsIgnored has the file that shows how the file system is.
func TestWrite_WhereCaseIsIgnored(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, strings.ToUpper(StateFile)), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, keys := range []map[string]Entry{{"a": {}, "A": {}}, {"a/b": {}, "A/c": {}}} {
		if _, err := Write(dir, Folder{Keys: keys}, nil); err == nil || !strings.Contains(err.Error(), "differ only in case") {
			t.Errorf("%v: %v", keys, err)
		}
	}
	if _, err := Write(dir, Folder{Keys: map[string]Entry{"a/b": {}, "a/c": {}, "B": {}}}, nil); err != nil {
		t.Error(err)
	}
}

// TestLinks_StayInside has links out of the directory in the way of reads and writes.
func TestLinks_StayInside(t *testing.T) {
	outside, dir := t.TempDir(), t.TempDir()
	secret := filepath.Join(outside, "secret")
	if err := os.WriteFile(secret, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Write(dir, Folder{}, nil); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Symlink(secret, filepath.Join(dir, "file")), os.Symlink(outside, filepath.Join(dir, "folder"))); err != nil {
		t.Fatal(err)
	}
	if f, err := Read(dir); err == nil {
		t.Errorf("Read follows the links: %v", f)
	}
	_, err := Write(dir, Folder{Keys: map[string]Entry{"file": {Value: []byte("new")}, "folder/secret": {Value: []byte("new")}}}, nil)
	if text, _ := os.ReadFile(secret); string(text) != "old" {
		t.Errorf("Write has followed a link (%v)", err)
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("revision: 1\nkeys: {a: b}"), uint8(0))
	f.Add([]byte(`{"a": {"b": [1]}}`), uint8(1))
	f.Add([]byte("# key: \"a\"\nA=\"b\""), uint8(2))
	for _, sample := range samples {
		f.Add([]byte(sample.text), uint8(slices.Index(fileformat.Documents, sample.format)))
	}
	f.Fuzz(func(t *testing.T, text []byte, kind uint8) {
		first, err := Decode(text, fileformat.Documents[int(kind)%len(fileformat.Documents)])
		if err != nil {
			return
		}
		for _, format := range []fileformat.Format{fileformat.YAML, fileformat.JSON} {
			document, err := Encode(first, format, "")
			if err != nil {
				t.Fatal(err)
			}
			again, err := Decode(document, format)
			if diff := cmp.Diff(first, again, cmpopts.EquateEmpty()); err != nil || diff != "" {
				t.Fatalf("%v\n%s\n%s", err, diff, document)
			}
		}
	})
}

// Decode is Parse with the default options, and returns only the keys.
func Decode(text []byte, format fileformat.Format) (Folder, error) {
	d, err := Parse(text, format, Options{})
	return d.Folder, err
}

// Read is readFiles without dot files, and returns only the keys.
func Read(dir string) (Folder, error) {
	f, _, err := readFiles(dir, false)
	return f, err
}
