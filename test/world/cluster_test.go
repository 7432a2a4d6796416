//go:build process

package world

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/simhook"
	"github.com/kvorum/kvorum/internal/testenv/harness/virtual"
)

const (
	clientPort = 379
	peerPort   = 380
	tlsPort    = 381 // for clients, in addition to clientPort
)

func (m *machine) isMember() bool {
	return slices.Contains(memberNames, m.name) || m.name == standbyName || m.name == extraMemberName
}
func (m *machine) dataDir() string { return filepath.Join(m.dir, "data") }

func (w *world) memberURLs(port int) (urls []string) {
	for _, name := range memberNames {
		urls = append(urls, w.machines[name].url(port))
	}
	return urls
}

func (w *world) backupDir() string { return filepath.Join(w.dir, "backups") }

// runMember runs a server with the flags of the Helm chart, with which it replaces its lost data by itself.
func (w *world) runMember(p *process) error {
	advertised, isOfCluster := p.url(w.advertisedPort()), slices.Contains(memberNames, p.name)
	flags := []string{
		"--name=" + p.name, "--data-dir=" + p.dataDir(),
		"--listen-client-urls=" + strings.Join(slices.Compact([]string{p.url(clientPort), advertised}), ","),
		"--advertise-client-urls=" + advertised,
		"--listen-peer-urls=" + p.url(peerPort),
		fmt.Sprint("--auto-compaction-retention=", retention), "--bcrypt-cost=4", "--value-cache-bytes=8MiB",
		"--snapshot-count=500", "--snapshot-catchup-entries=100", // so that a member soon needs a snapshot
	}
	flags = slices.Concat(flags, w.followFlags(p), w.tlsFlags())
	if isOfCluster {
		flags = append(flags, "--initial-cluster-state=auto")
	}
	if isOfCluster || p.name == extraMemberName {
		flags = append(flags, "--join="+strings.Join(w.memberURLs(peerPort), ","))
	}
	if w.has(withHeldFormat) || (w.has(withUpgrade) && p.name == memberNames[0] && !w.hasHeldFormat.Swap(true)) {
		flags = append(flags, "--hold-format")
	}
	if w.has(withBackups) && isOfCluster {
		flags = append(flags, "--backup-to="+w.backupDir(), "--backup-interval=4m", "--backup-keep=2", fmt.Sprint("--backup-pieces=", w.Seed%2 == 0))
	}
	running, err := virtual.Start(simhook.WithDelay(p.ctx, p.delay), virtual.Options{
		Flags: flags, Sockets: p.sockets, Logger: w.logger(p.name), Ready: func() { p.ready.Store(true) },
	})
	must(err)
	select {
	case <-running.Exited():
		return running.Stop()
	case <-p.ctx.Done():
	}
	if !p.isKilled() {
		return running.Stop()
	}

	// A server within a process closes its files even when it is killed. Undo that, so that the next start has to recover.
	image := filepath.Join(p.dir, "image")
	w.quiet <- struct{}{}
	synctest.Wait()
	must(copyDirectory(image, p.dataDir()))
	<-w.quiet
	running.Kill()
	<-running.Exited()
	must(os.RemoveAll(p.dataDir()))
	return os.Rename(image, p.dataDir())
}

// delay holds up a loop of a member that is frozen or slow. The network of a thawed member works up to 100 ms before its
// loops do, so requests can arrive before the tick that notices the freeze.
func (p *process) delay(at simhook.Point) {
	if at == simhook.BeforeApply && p.lags.Load() > 0 {
		time.Sleep(between(p.w.newRandom(), 0, 400*time.Millisecond))
	}
	for p.freezes.Load() > 0 && !p.isKilled() && pause.For(p.w.ctx, 100*time.Millisecond) {
	}
}

// copyDirectory copies a directory, which need not exist. It leaves holes in place of preallocated space.
func copyDirectory(to, from string) error {
	if err := os.MkdirAll(from, 0o700); err != nil {
		return err
	}
	return filepath.WalkDir(from, func(name string, entry fs.DirEntry, err error) error {
		target := to + strings.TrimPrefix(name, from)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.Mkdir(target, 0o700)
		}
		return copyFile(target, name)
	})
}

func copyFile(to, from string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer target.Close()
	var block, zeros [64 << 10]byte
	for size := int64(0); ; {
		n, err := source.Read(block[:])
		if err == io.EOF {
			return target.Truncate(size)
		}
		if err == nil && !bytes.Equal(block[:n], zeros[:n]) {
			_, err = target.WriteAt(block[:n], size)
		}
		if err != nil {
			return err
		}
		size += int64(n)
	}
}

func (w *world) runProxy(p *process) error {
	o := proxy.Options{Endpoints: p.endpoints(), Listen: p.address(clientPort), Logger: w.logger(p.name)}
	if files := w.tlsFiles(); p.usesTLS() {
		o.Upstream = proxy.TLS{CertFile: files.Cert, KeyFile: files.Key, TrustedCAFile: files.CA}
	}
	return proxy.Run(p.ctx, o)
}

// checkMembers returns an error unless all members serve, other than one that is broken for good.
func (w *world) checkMembers() error {
	return w.checkServing(func(m *machine) bool { return m.lost.Load() })
}

func (w *world) checkServing(isExempt func(*machine) bool) error {
	for _, name := range memberNames {
		m := w.machines[name]
		if p := m.live(); !isExempt(m) && (p == nil || !p.ready.Load()) {
			return fmt.Errorf("%s does not serve", name)
		}
	}
	return nil
}

func (w *world) hasLostMember() bool {
	return slices.ContainsFunc(memberNames, func(name string) bool { return w.machines[name].lost.Load() })
}

// takeSpareMember waits until no other step has left the cluster without a member to spare, and reserves that member. It
// fails if one is broken for good.
func (w *world) takeSpareMember() bool {
	for !w.reduced.CompareAndSwap(false, true) {
		if w.hasLostMember() {
			return false
		}
		time.Sleep(250 * time.Millisecond)
	}
	return true
}

// returnSpareMember ends the reservation once the cluster has three voters that serve.
func (w *world) returnSpareMember() {
	if w.hasLostMember() {
		return
	}
	w.burst.Go(func() {
		w.awaitRecovered(recovery{progress, func() error {
			if err := w.checkMembers(); err != nil {
				return err
			}
			return w.checkVoters()
		}}, w.isDisturbed)
		w.reduced.Store(false)
	})
}

func (w *world) checkVoters() error { return w.checkVoterCount(len(memberNames)) }

func (w *world) checkVoterCount(want int) error {
	return w.machines[observerName].start().run(func(p *process) error {
		list, err := p.command(p.ctx, rootUser, "", "member", "list", "-w", "json")
		if err == nil && (strings.Count(list, `"clientURLs"`) != want || strings.Contains(list, `"isLearner":true`)) {
			return fmt.Errorf("the members are %s", list)
		}
		return err
	})
}

// checkReplicas compares the hashes of the members' histories. The model knows only the generated keys, and sees a
// difference only if a read meets it.
func (w *world) checkReplicas() {
	w.eventually(linearizableKeys, func(ctx context.Context) error {
		revision, err := w.currentRevision()
		if err != nil {
			return err
		}
		time.Sleep(250 * time.Millisecond) // for all members to apply it
		hashes := map[uint32][]string{}
		for _, m := range w.surviving(memberNames) {
			var r struct{ Hash uint32 }
			c := w.observerProcess.newHTTPClient(m, rootUser)
			if err := c.callJSON(ctx, "POST /v3/maintenance/hashkv", fmt.Sprintf(`{"revision":%d}`, revision), &r); err != nil {
				return err
			}
			hashes[r.Hash] = append(hashes[r.Hash], m.name)
		}
		if len(hashes) > 1 || hashes[0] != nil {
			return fmt.Errorf("the hashes at revision %d are %v", revision, hashes)
		}
		return nil
	})
}
