//go:build process

package world

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/server/restore"
)

func loseDisk(w *world, target string, length time.Duration) {
	defer w.machines[target].erase()()
	time.Sleep(length)
}

// loseAllDisks lets the members start a new cluster, which the operator sets up after a while.
func loseAllDisks(w *world, _ string, length time.Duration) {
	w.unprotected.Store(true)
	defer w.unprotected.Store(false)
	if w.has(withPasswords) {
		time.Sleep(carelessTimeout)
	}
	w.era.Add(1)
	w.emptied.Store(true)
	resume := w.onMembers((*machine).erase)
	w.era.Add(1)
	resume()
	time.Sleep(length)
	w.await(progress, stepTimeMax, w.checkMembers)
	w.provision()
	w.restartServices()
}

// damage stops a member, and flips a bit in one of its files. The target is "DIRECTORY MEMBER".
func damage(w *world, target string, length time.Duration) {
	dir, name, _ := strings.Cut(target, " ")
	m, random := w.machines[name], rand.New(rand.NewPCG(w.Seed, uint64(length)))
	defer m.stop((*process).terminate)()
	<-m.current.Load().exited
	files, _ := filepath.Glob(filepath.Join(m.dataDir(), dir, "*")) // the pattern is valid
	for _, i := range random.Perm(len(files)) {
		content, _ := os.ReadFile(files[i]) // a directory is skipped like an empty file
		if used := len(bytes.TrimRight(content, "\x00")); used > 0 {
			at := random.IntN(used)
			content[at] ^= 1 << random.IntN(8)
			must(os.WriteFile(files[i], content, 0))
			w.tally.add(succeeded+"damage", 1)
			w.logf("damaged byte %d of %d in %s", at, used, filepath.Base(files[i]))
			break
		}
	}
	time.Sleep(length)
}

// restoreBackup replaces the cluster with an earlier state, as docs/guides/backup.md describes. The first member gets that state,
// and the others join it. Plain watches need the bump of the revision, so only a fleet is restored without it.
func restoreBackup(w *world, target string, length time.Duration) {
	first, bump := w.machines[memberNames[0]], uint64(1e9)
	if target == "unbumped" && w.has(withFleet) {
		bump = 0
	}
	source := snapshotSource(first, bump)
	if target == "archive" && w.has(withBackups) {
		source = archiveSource(first, bump)
	} else if target == "recover" {
		source = survivorSource(first, bump)
	}
	w.era.Add(1)
	defer w.era.Add(1)
	if source.save() != nil {
		return
	}
	time.Sleep(length)
	defer w.onMembers(func(m *machine) func() { return m.stop((*process).kill) })()
	<-first.current.Load().exited
	must(os.Rename(first.dataDir(), first.oldDataDir()))
	w.onMembers((*machine).erase)()
	if err := source.restore(); err != nil {
		w.broken(progress, fmt.Errorf("the restore fails: %w", err))
	}
	must(os.RemoveAll(first.oldDataDir()))
	w.tally.add(succeeded+"restore", 1)
	restored := time.Now()
	w.running.Go(func() { w.checkNoRolloutFromBefore(restored) })
}

func (m *machine) oldDataDir() string { return filepath.Join(m.dir, "old") }

// A source is where a restore finds its state.
type source struct {
	save    func() error // makes sure that the source has all writes that were acknowledged so far
	restore func() error // fills the data directory of a stopped member
}

func ignoreProgress(string, int64, int64) {}

func snapshotSource(m *machine, bump uint64) source {
	file := filepath.Join(m.w.dir, "backup.db")
	return source{
		save: func() error {
			_, err := m.w.operate(rootUser, "", "snapshot save %s", file)
			return err
		},
		restore: func() error {
			defer os.Remove(file)
			seeds, err := config.ParseInitialCluster(m.name + "=" + m.url(peerPort))
			must(err)
			return restore.Run(m.w.ctx, restore.Options{
				Snapshot: file, DataDir: m.dataDir(), Name: m.name, InitialCluster: seeds,
				PeerURLs: config.URLs{{Scheme: m.w.scheme(peerPort), Host: m.address(peerPort)}}, BumpRevision: bump, Progress: ignoreProgress,
			})
		},
	}
}

func archiveSource(m *machine, bump uint64) source {
	return source{
		save: func() error {
			_, err := m.w.operate(rootUser, "", "backup now")
			return err
		},
		restore: func() error {
			_, err := restore.FromArchive(m.w.ctx, restore.ArchiveOptions{
				From: archive.Options{Location: m.w.backupDir()}, DataDir: m.dataDir(), BumpRevision: bump, Progress: ignoreProgress,
			})
			return err
		},
	}
}

// survivorSource is the member's own data directory, as the only one that is left.
func survivorSource(m *machine, bump uint64) source {
	return source{
		save: func() error {
			return m.w.machines[observerName].start().run(func(p *process) error {
				ctx, cancel := context.WithTimeout(p.ctx, requestTimeout)
				defer cancel()
				_, err := p.newHTTPClient(m, rootUser).call(ctx, "POST /v3/kv/range", `{"key":"`+encode(keysPrefix)+`"}`) // it is linearizable
				return err
			})
		},
		restore: func() error {
			return restore.Recover(m.w.ctx, restore.RecoverOptions{
				From: m.oldDataDir(), DataDir: m.dataDir(), BumpRevision: bump, Progress: ignoreProgress,
			})
		},
	}
}
