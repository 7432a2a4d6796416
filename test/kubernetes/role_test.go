//go:build process

package kubernetes

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// TestKubeAPIServer_CompactsWithTheDocumentedRole runs the commands in docs/reference/users.md.
func TestKubeAPIServer_CompactsWithTheDocumentedRole(t *testing.T) {
	testenv.Campaign(t)
	ca, url := authority.New(t, "etcd"), "https://"+port.Free(t)
	cert, key := ca.Issue("server").Files(t)
	server := exec.Command(process.Binary(t), "server", "--data-dir="+t.TempDir(),
		"--listen-client-urls="+url, "--advertise-client-urls="+url, "--listen-peer-urls=http://"+port.Free(t),
		"--client-cert-auth", "--trusted-ca-file="+ca.File(), "--cert-file="+cert, "--key-file="+key)
	launch.Start(t, server)
	cert, key = ca.Issue("root").Files(t)
	flags := []string{"--endpoints=" + url, "--cacert=" + ca.File(), "--cert=" + cert, "--key=" + key}
	kvorum := func(line string) (string, error) {
		out, err := exec.Command(process.Binary(t), append(flags, strings.Fields(line)...)...).CombinedOutput()
		return string(out), err
	}
	wait.For(t, "the server", func() bool {
		_, err := kvorum("user add root --no-password")
		return err == nil
	})
	manual, err := os.ReadFile("../../docs/reference/users.md")
	if err != nil {
		t.Fatal(err)
	}
	recipe := regexp.MustCompile(`(?m)^\$ kvorum ([^#\n]*kube[^#\n]*)`).FindAllStringSubmatch(string(manual), -1)
	for _, line := range append(recipe, []string{"", "auth enable"}) {
		if out, err := kvorum(line[1]); err != nil {
			t.Fatalf("%s: %s", line[1], out)
		}
	}

	cert, key = ca.Issue("kube-apiserver").Files(t)
	api := launchAPIServer(t, nil, "--etcd-servers="+url, "--etcd-cafile="+ca.File(), "--etcd-certfile="+cert,
		"--etcd-keyfile="+key, "--etcd-compaction-interval=2s")
	wait.For(t, "kube-apiserver to be ready", api.ready)
	wait.For(t, "a compaction", func() bool {
		out, _ := kvorum("get key --rev 1")
		return strings.Contains(out, "has been compacted")
	})
	if text := api.output.String(); strings.Contains(text, "permission denied") {
		t.Errorf("kube-apiserver lacks a permission:\n%s", lastLines(text, 20))
	}
}
