//go:build process

package vm

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestARM64(t *testing.T) {
	qemu, amd64, arm64 := installed(t, "qemu-aarch64")[0], shippedBinary(t, "amd64"), filepath.Join(t.TempDir(), "etcd")
	emulated := shippedBinary(t, "arm64")
	must(t, os.WriteFile(arm64, fmt.Appendf(nil, "#!/bin/sh\nexec %q -0 etcd %q \"$@\"\n", qemu, emulated), 0o700))
	members := process.StartCluster(t, 3, process.Options{
		Binary: arm64, Flags: []string{"--snapshot-count=50", "--snapshot-catchup-entries=10"},
	})
	c := connect(t, nil, members[0].ClientURL(), members[1].ClientURL(), members[2].ClientURL())
	var l ledger
	l.add(t, c, 100)

	// The leader is killed under load, and returns on the other architecture after it has missed many writes.
	var leader *process.Server
	eventually(t, "a leader", func() error {
		for _, leader = range members {
			if s, err := c.Status(t.Context(), leader.ClientURL()); err == nil && s.Leader == s.Header.MemberId {
				return nil
			}
		}
		return errors.New("there is no leader")
	})
	stop := l.write(t, c, 10*time.Millisecond)
	l.add(t, c, 20)
	leader.Kill()
	l.add(t, c, 200)
	leader.SetBinary(amd64)
	leader.Run(t)
	t.Log("writes:", stop())

	compare := func() {
		t.Helper()
		l.add(t, c, 100)
		hashes := map[uint32]bool{}
		for _, m := range members {
			must(t, l.compare(t, connect(t, nil, m.ClientURL())))
			hash, err := c.HashKV(t.Context(), m.ClientURL(), 0)
			must(t, err)
			hashes[hash.Hash] = true
		}
		if len(hashes) != 1 {
			t.Fatalf("the members have different hashes: %v", hashes)
		}
	}
	compare()
	for _, binary := range []string{amd64, arm64} {
		for _, m := range members {
			m.Kill()
			m.SetBinary(binary)
		}
		process.RunAll(t, members)
		compare()
	}

	backup, restored := filepath.Join(t.TempDir(), "backup.db"), filepath.Join(t.TempDir(), "data")
	onHost(t, qemu, emulated, "snapshot", "save", backup, "--endpoints", members[0].ClientURL())
	onHost(t, amd64, "snapshot", "restore", backup, "--data-dir", restored)
	must(t, l.compare(t, connect(t, nil, process.Start(t, process.Options{Binary: arm64, DataDir: restored}).ClientURL())))
}
