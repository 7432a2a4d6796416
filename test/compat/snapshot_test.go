//go:build process

package compat

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// TestSnapshot_RoundTrips moves data from this program to real servers of etcd and back, with
// the tools of etcd and with ours.
func TestSnapshot_RoundTrips(t *testing.T) {
	seed := testenv.Seed(t)
	dir := t.TempDir()
	etcdctl34, etcdutl37 := etcd34(t)+"ctl", buildEtcd(t, "etcdutl")

	own := process.Start(t, process.Options{Flags: []string{"--bcrypt-cost=4"}})
	churn(t, own, seed)
	own.Run(t)
	contained := contentsOf(t, own)

	for _, etcd := range []struct {
		name, server  string
		save, restore string // programs
	}{
		{"3.4", etcd34(t), etcdctl34, etcdctl34},
		{"3.7", etcd37(t), buildEtcd(t, "etcdctl"), etcdutl37},
	} {
		t.Run(etcd.name, func(t *testing.T) {
			there, back := filepath.Join(dir, etcd.name+".there"), filepath.Join(dir, etcd.name+".back")
			saveWith(t, etcd.save, own, there+".db")
			run(t, etcd.restore, "snapshot", "restore", there+".db", "--data-dir", there)
			other := process.Start(t, process.Options{Binary: etcd.server, DataDir: there})
			sameContents(t, "-kvorum +etcd", contained, contentsOf(t, other))

			saveWith(t, process.Binary(t), other, back+".db")
			run(t, process.Binary(t), "snapshot", "restore", back+".db", "--data-dir", back, "--bump-revision=0")
			sameContents(t, "-kvorum +etcd and back", contained, contentsOf(t, process.Start(t, process.Options{DataDir: back})))

			for _, command := range [][]string{{"snapshot", "status"}, {"hashkv"}} {
				command = append(command, back+".db", "--write-out=json")
				// etcdutl runs last, because it changes the file, which then fails its checksum.
				if ours, theirs := run(t, process.Binary(t), command...), run(t, etcdutl37, command...); theirs != ours {
					t.Errorf("%q prints %s, and in etcdutl %s", command, ours, theirs)
				}
			}
		})
	}
}

func saveWith(t *testing.T, program string, s *process.Server, file string) {
	t.Helper()
	run(t, program, "--endpoints="+s.ClientAddr, "--user=root:root", "snapshot", "save", file)
}

// run runs a program and returns what it prints.
func run(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), "ETCDCTL_API=3")
	var messages bytes.Buffer
	cmd.Stderr = &messages
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s%s", program, args, err, out, &messages)
	}
	return string(out)
}
