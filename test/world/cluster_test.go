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

	"github.com/kvorum/kvorum/config"
	"github.com/kvorum/kvorum/proxy"
	"github.com/kvorum/kvorum/server"
)

const (
	clientPort = 379
	peerPort   = 380
)

func (m *machine) isMember() bool {
	return slices.Contains(memberNames, m.name) || m.name == standbyName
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
	flags := []string{
		"--name=" + p.name, "--data-dir=" + p.dataDir(),
		"--listen-client-urls=" + p.url(clientPort), "--advertise-client-urls=" + p.url(clientPort),
		"--listen-peer-urls=" + p.url(peerPort),
		fmt.Sprint("--auto-compaction-retention=", retention), "--bcrypt-cost=4", "--value-cache-bytes=8MiB",
		"--snapshot-count=500", "--snapshot-catchup-entries=100", // so that a member soon needs a snapshot
	}
	flags = append(flags, w.followFlags(p)...)
	if p.name != standbyName {
		flags = append(flags, "--initial-cluster-state=auto", "--join="+strings.Join(w.memberURLs(peerPort), ","))
	}
	if w.has(withBackups) && p.name != standbyName {
		flags = append(flags, "--backup-to="+w.backupDir(), "--backup-interval=4m", "--backup-keep=2", fmt.Sprint("--backup-pieces=", w.Seed%2 == 0))
	}
	settings, _, err := config.ParseEmbedded(flags, nil)
	must(err)
	ctx, stop := context.WithCancelCause(context.WithoutCancel(p.ctx))
	defer stop(nil)
	ended := make(chan error, 1)
	go func() {
		ended <- server.Run(ctx, server.Options{
			Settings: settings, Logger: w.logger(p.name), Ready: func() { p.ready.Store(true) },
			DialPeer: p.sockets.Dial, NoDiskThread: true,
		})
	}()
	select {
	case err := <-ended:
		return err
	case <-p.ctx.Done():
	}
	if !p.isKilled() {
		stop(nil)
		return <-ended
	}

	// A server within a process closes its files even after ErrKilled. Undo that, so that the next start has to recover.
	image := filepath.Join(p.dir, "image")
	w.quiet <- struct{}{}
	synctest.Wait()
	must(copyDirectory(image, p.dataDir()))
	<-w.quiet
	stop(server.ErrKilled)
	<-ended
	must(os.RemoveAll(p.dataDir()))
	return os.Rename(image, p.dataDir())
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
	return proxy.Run(p.ctx, proxy.Options{
		Endpoints: p.endpoints(), Listen: p.address(clientPort), Logger: w.logger(p.name),
	})
}

// checkMembers returns an error unless all members serve, other than one that is broken for good.
func (w *world) checkMembers() error {
	for _, name := range memberNames {
		m := w.machines[name]
		if p := m.live(); !m.lost.Load() && (p == nil || !p.ready.Load()) {
			return fmt.Errorf("%s does not serve", name)
		}
	}
	return nil
}

// withSpareMember runs a step that destroys data, unless an earlier one has left the cluster without a member to spare.
func (w *world) withSpareMember(destroy func()) {
	if !w.reduced.CompareAndSwap(false, true) {
		w.logf("skipped: the cluster has no member to spare")
		return
	}
	destroy()
	w.running.Go(func() {
		for w.checkMembers() != nil && w.ctx.Err() == nil {
			time.Sleep(time.Second)
		}
		w.reduced.Store(false)
	})
}
