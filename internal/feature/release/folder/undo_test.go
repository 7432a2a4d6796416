package folder

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/durable"
)

var (
	undoTrial       = Trial{"c", "h", 2}
	beforeCandidate = values{"a": "1", "d/x": "1"}
)

// tryCandidate writes a folder and a candidate into a new directory.
func tryCandidate(t *testing.T, v *Vault) (dir string, u Undo) {
	t.Helper()
	dir = t.TempDir()
	u = v.Directory(durable.Replacer{}, dir)
	_, first := Write(dir, folderOf(beforeCandidate), nil)
	_, second := WriteWith(WriteOptions{Trial: undoTrial, Undo: u}, dir, folderOf(values{"a": "2", "e/y": "2"}), nil)
	if err := errors.Join(first, second); err != nil {
		t.Fatal(err)
	}
	return dir, u
}

func wantRestoration(t *testing.T, u Undo) {
	t.Helper()
	if changed, err := u.Restore(); !changed || err != nil {
		t.Fatalf("Restore returns %v, %v", changed, err)
	}
	entries, _ := os.ReadDir(u.dir)
	if got, err := Read(u.dir); err != nil || !maps.Equal(valuesOf(got), beforeCandidate) || len(entries) != 3 {
		t.Errorf("the directory has %v with %q: %v", entries, valuesOf(got), err)
	}
	if left := u.vault.find(u); len(left)+len(u.vault.memory) > 0 {
		t.Errorf("a journal remains: %q", left)
	}
}

// The index has the format of commit 709e6f31, which every later version must read.
const storedIndex = `{"trial":{"folder":"c","history":"h","release":2},"paths":{".kvorum.yaml":1,"a":5,"d":2,"d/x":3,"e":0,"e/y":0}}`

func TestUndo_ContinuesARestorationAfterACrash(t *testing.T) {
	moves := [][2]string{{".1", StateFile}, {".5", "a"}, {".2", "d"}, {".3", "d/x"}}
	for done := range len(moves) + 1 {
		for _, isLegacy := range []bool{false, true} {
			v := &Vault{Dirs: []string{t.TempDir()}}
			dir, u := tryCandidate(t, v)
			journal := v.find(u)[0]
			index, err := os.ReadFile(filepath.Join(journal, journalIndex))
			for _, move := range moves[:done] {
				err = errors.Join(err, os.Rename(filepath.Join(journal, move[0]), filepath.Join(dir, move[1])))
			}
			if isLegacy {
				err = errors.Join(err, os.WriteFile(journal+"/.index", []byte(storedIndex), 0o600), os.Rename(journal, dir+"/.kvorum-undo"))
			}
			if err != nil || !strings.HasPrefix(string(index), strings.TrimSuffix(storedIndex, "}")) {
				t.Fatalf("the index is %s: %v", index, err)
			}
			if pending, err := u.Pending(); pending != undoTrial || err != nil {
				t.Fatalf("Pending returns %v, %v", pending, err)
			}
			if _, err := os.Lstat(dir + "/.kvorum-undo"); err == nil {
				t.Error("the journal of version 0.9.0 remains in the directory while its rollout may be running")
			}
			wantRestoration(t, u)
		}
	}
}

func TestUndo_RestoresAFileForVersion090(t *testing.T) {
	dir := t.TempDir()
	journal := dir + "/.conf.kvorum-undo"
	err := errors.Join(os.Mkdir(journal, 0o700), os.WriteFile(dir+"/conf", []byte("candidate"), 0o600),
		os.WriteFile(journal+"/.1", []byte("original"), 0o600),
		os.WriteFile(journal+"/.index", []byte(`{"trial":{"folder":"c","history":"h","release":2},"paths":{"conf":1}}`), 0o600))
	_, restored := new(Vault).File(durable.Replacer{}, dir+"/conf").Restore()
	text, _ := os.ReadFile(dir + "/conf")
	if entries, _ := os.ReadDir(dir); errors.Join(err, restored) != nil || string(text) != "original" || len(entries) != 1 {
		t.Errorf("the directory has %v with %q: %v, %v", entries, text, err, restored)
	}
}

// The sample and the name of its directory are those of version 0.10.0, which every later version must read.
func TestStoredJournal_RemainsReadable(t *testing.T) {
	const sample = `{"trial":{"folder":"c","history":"h","release":2},"paths":{"d":1,"d/x":2,"l":3},"copies":{` +
		`"d":{"mode":2147484136,"uid":0,"gid":0},"d/x":{"mode":416,"uid":0,"gid":0,"attributes":{"user.a":"MQ=="},"content":"MQ=="},` +
		`"l":{"mode":134218239,"uid":0,"gid":0,"content":"ZC94"}}}`
	if id := journalID("/no/target"); !strings.HasPrefix(id, "kvorum-undo-") || !strings.HasSuffix(id, "-1677b2d6e523da7d05cbbc6cc0315946") {
		t.Errorf("the directory of a journal is %s", id)
	}
	dir, v := t.TempDir(), &Vault{Dirs: []string{t.TempDir()}}
	u := v.Directory(durable.Replacer{}, dir)
	err := os.WriteFile(v.create(u)+"/.index", []byte(sample), 0o600)
	_, restored := u.Restore()
	text, read := os.ReadFile(dir + "/l")
	if err := errors.Join(err, restored, read); err != nil || string(text) != "1" {
		t.Fatalf("the link leads to %q: %v", text, err)
	}
	for name, want := range map[string]string{"d": "drwxr-x---", "d/x": "-rw-r-----"} {
		if info, _ := os.Lstat(filepath.Join(dir, name)); info.Mode().String() != want {
			t.Errorf("%s has the mode %v", name, info.Mode())
		}
	}
}

func TestVault_UsesMemoryInsteadOfAServicesTree(t *testing.T) {
	tree, warnings := t.TempDir(), 0
	v := &Vault{Dirs: []string{tree + "/state", os.DevNull + "/state"}, Trees: []string{tree}, Warn: func(string) { warnings++ }}
	_, u := tryCandidate(t, v)
	if entries, _ := os.ReadDir(tree); len(entries) > 0 || warnings != 1 {
		t.Errorf("the tree has %v after %d warnings", entries, warnings)
	}
	wantRestoration(t, u)
}

func TestUndo_ForgetsADirectoryThatWasEmptied(t *testing.T) {
	for _, isRecreated := range []bool{false, true} {
		v := &Vault{Dirs: []string{t.TempDir()}}
		dir, u := tryCandidate(t, v)
		err := os.RemoveAll(dir)
		if isRecreated {
			err = errors.Join(err, os.Mkdir(dir, 0o700))
		}
		if pending, read := u.Pending(); errors.Join(err, read) != nil || pending != (Trial{}) || len(v.find(u)) > 0 {
			t.Errorf("Pending returns %v, %v, and leaves %q: %v", pending, read, v.find(u), err)
		}
	}
}
