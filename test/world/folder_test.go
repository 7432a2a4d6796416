//go:build process

package world

import (
	"context"
	"encoding/json"
	"fmt"
	"hash/fnv"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/cluster"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
	"github.com/kvorum/kvorum/internal/system/simhook"
)

// settings is the content of the folder, by the names of its keys. Each name has one kind of writer, because an edit of a
// candidate's key would end its rollout:
//
//   - releases write version, pool/ and the list servers/
//   - editFolder writes edit and editedNames
//   - the releases of the subfolder write team/
type settings map[string]string

// version returns a kind of release, followed by a number.
func (s settings) version() string { return s["version"] }

const listPrefix = "servers/"

var editedNames = []string{"flags/a", "flags/b", "flags/eu/a", "flags/eu/b", "mode"}

func settingsOf(prefix string, pairs []*mvccpb.KeyValue) settings {
	s := settings{}
	for _, pair := range pairs {
		s[strings.TrimPrefix(string(pair.Key), prefix)] = string(pair.Value)
	}
	return s
}

// readSettings reads the files of a directory of sync. Like a service, it ignores hidden files and those that vanish.
func readSettings(dir string) settings {
	s, files := settings{}, os.DirFS(dir)
	_ = fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		isHidden := err == nil && name != "." && strings.HasPrefix(entry.Name(), ".")
		if isHidden && entry.IsDir() {
			return fs.SkipDir
		}
		if err == nil && !entry.IsDir() && !isHidden {
			if value, err := fs.ReadFile(files, name); err == nil {
				s[name] = string(value)
			}
		}
		return nil
	})
	return s
}

// listOf returns a list whose length depends on a name. Each element says which list it belongs to.
func (w *world) listOf(name string) []string {
	hash := fnv.New64a()
	hash.Write([]byte(name))
	n := 1 + rand.New(rand.NewPCG(w.Seed, hash.Sum64())).IntN(8)
	return slices.Repeat([]string{fmt.Sprint(name, " has ", n)}, n)
}

// documentOf returns the file of a release. A list replaces the stored one, so a good release adds, changes and deletes keys.
// A bad one has no list: its retry must have the same changes, whatever was released in between.
func (w *world) documentOf(version string) string {
	document := map[string]any{"version": version, "pool": map[string]string{kindOf(version): version}}
	if kindOf(version) == goodRelease {
		document[strings.TrimSuffix(listPrefix, "/")] = w.listOf(version)
	}
	text, err := json.Marshal(document)
	must(err)
	return string(text)
}

// withRelease returns the content of the folder after the release of a version.
func (w *world) withRelease(folder settings, version string) settings {
	s := maps.Clone(folder)
	s["version"], s["pool/"+kindOf(version)] = version, version
	if kindOf(version) == goodRelease {
		maps.DeleteFunc(s, func(name, _ string) bool { return strings.HasPrefix(name, listPrefix) })
		for i, element := range w.listOf(version) {
			s[fmt.Sprint(listPrefix, i)] = element
		}
	}
	return s
}

// checkWhole returns an error if settings have only a part of a release's list.
func (s settings) checkWhole() error {
	first, n := s[listPrefix+"0"], 0
	for name, element := range s {
		if strings.HasPrefix(name, listPrefix) && element != first {
			return fmt.Errorf("%v mixes two releases", s)
		} else if strings.HasPrefix(name, listPrefix) {
			n++
		}
	}
	if n > 0 && !strings.HasSuffix(first, fmt.Sprint(" has ", n)) {
		return fmt.Errorf("%v has only a part of a release", s)
	}
	return nil
}

// editUnlessLagging edits the folder unless a machine that should be current is not. The edit would hide that the machine has
// missed the previous one, or keep a slow one from ever catching up.
func (w *world) editUnlessLagging() {
	if !w.folderLags.Load() || w.isOut() {
		w.editFolder()
	}
}

// editFolder changes the folder without a release, so that a stale copy differs.
func (w *world) editFolder() {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	random, ops := w.newRandom(), []clientv3.Op{clientv3.OpPut(folderPrefix+"edit", w.newName("edit"))}
	if random.IntN(8) == 0 {
		ops = append(ops, clientv3.OpDelete(folderPrefix+pick(random, []string{"flags/", "flags/eu/"}), clientv3.WithPrefix()))
	} else {
		for _, i := range random.Perm(len(editedNames))[:random.IntN(4)] {
			key, value := folderPrefix+editedNames[i], pick(random, []string{"", w.newName("on"), w.newName("two\nlines")})
			ops = append(ops, pick(random, []clientv3.Op{clientv3.OpDelete(key), clientv3.OpPut(key, value), clientv3.OpPut(key, value)}))
		}
	}
	_, _ = w.observer.Txn(ctx).Then(ops...).Commit() // the checker reads what is stored
}

// maintainFolder keeps editing the folder. It also completes each release that a fault has left partly written, as
// "release list" advises.
func (w *world) maintainFolder() {
	w.repeat(w.ctx, 10*time.Second, func(*rand.Rand) {
		w.editUnlessLagging()
		for _, prefix := range []string{folderPrefix, subfolderPrefix} {
			// The publisher may finish between the first two reads.
			if number := w.unfinishedRelease(prefix); number != 0 && w.hasNoPublisher(prefix) && w.unfinishedRelease(prefix) == number {
				w.operate(shopUser, "", "release rollback %s %d", prefix, number)
			}
		}
	})
}

// hasNoPublisher reports whether the lock of a folder's releases is known to be free.
func (w *world) hasNoPublisher(prefix string) bool {
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	r, err := w.observer.Etcd().Get(ctx, keyspace.Releases+prefix+keyspace.ReleaseMarker+keyspace.ReleaseLock)
	return err == nil && r.Count == 0
}

// unfinishedRelease returns the number of a folder's release that is only partly written, or 0.
func (w *world) unfinishedRelease(prefix string) int64 {
	if w.Limits[simhook.ReleaseStep.Name] == 0 {
		return 0 // each release fits into one transaction
	}
	ctx, cancel := context.WithTimeout(w.ctx, requestTimeout)
	defer cancel()
	folder := publisher.Folder{Store: cluster.Of(w.observer.Etcd()).Store, Prefix: prefix, Timeout: requestTimeout}
	if list, err := folder.List(ctx); err == nil && list.Unfinished {
		return list.Current
	}
	return 0
}

// checkSettings returns an error unless a machine has the whole content of the folder, or that with a current candidate.
func (w *world) checkSettings(machine string, got, folder settings) error {
	_, isCandidate := w.releases.candidates.Load(got.version())
	switch {
	case maps.Equal(got, folder):
	case isCandidate && maps.Equal(got, w.withRelease(folder, got.version())):
	case w.exempts("a service with a bad candidate", isCandidate && kindOf(got.version()) != goodRelease): // it may not load later edits
	case w.exempts("a folder with a part of a release", w.unfinishedRelease(folderPrefix) != 0): // machines have all of it
	default:
		return fmt.Errorf("%s has %v, but the folder has %v", machine, got, folder)
	}
	return nil
}
