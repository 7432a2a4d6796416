//go:build process

package vm

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/program"
)

// Repositories with an image named etcd. guest/node.sh gives the shipped image its names.
const (
	etcdRepository   = "images.invalid"
	kvorumRepository = "images.invalid/kvorum"
)

// nodePort is the port at which the test reaches the members of the chart.
const nodePort = 30379

// nodePayload returns the payload of a guest with a kubelet.
func nodePayload(t *testing.T, more ...string) string {
	t.Helper()
	files := append(installed(t, "kubeadm", "kubelet"), shippedBinary(t, "amd64"), shipped(t, "linux-amd64.image.tar"))
	pause := filepath.Join(t.TempDir(), "pause")
	_, err := output(program.Go(t.Context(), ".", "build", "-o", pause, "./testdata/pause"))
	must(t, err)
	files = append(files, imageOf(t, "pause", "1", pause), imageOf(t, "etcd", "3.7.3", program.Etcd(t, "server")))
	return payload(t, append(files, more...)...)
}

// imageOf returns the file of a container image that holds one statically linked program.
func imageOf(t *testing.T, name, tag, binary string) string {
	t.Helper()
	archive := func(files map[string][]byte) []byte {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for name, content := range files {
			must(t, w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}))
			_, err := w.Write(content)
			must(t, err)
		}
		must(t, w.Close())
		return b.Bytes()
	}
	content, err := os.ReadFile(binary)
	must(t, err)
	layer, file := archive(map[string][]byte{name: content}), filepath.Join(t.TempDir(), name+".tar")
	must(t, os.WriteFile(file, archive(map[string][]byte{
		"layer": layer,
		"config": fmt.Appendf(nil, `{"os": "linux", "architecture": "amd64", "rootfs": {"type": "layers", "diff_ids": ["sha256:%x"]},
			"config": {"Cmd": ["/%s"], "Env": ["PATH=/:/usr/local/bin"]}}`, sha256.Sum256(layer), name),
		"manifest.json": fmt.Appendf(nil, `[{"RepoTags": ["%s/%s:%s"], "Config": "config", "Layers": ["layer"]}]`, etcdRepository, name, tag),
	}), 0o644))
	return file
}

// controlPlane is a guest in which "kubeadm init" has run.
type controlPlane struct {
	*guest
	dir string // working directory of the operator, with the file kubeconfig
}

func startControlPlane(t *testing.T, repository string) controlPlane {
	t.Helper()
	installed(t, "kubectl", "helm")
	files := nodePayload(t, installed(t, "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy", "coredns")...)
	p := controlPlane{startGuests(t, 1, machine{payload: files, systemd: true, cpus: 2, ports: []int{6443, nodePort}})[0], t.TempDir()}
	p.run(t, "bash -eu /payload/control-plane.sh "+repository)
	config := strings.Replace(p.run(t, "cat /etc/kubernetes/admin.conf"), "10.0.2.15:6443", p.ports[6443], 1)
	must(t, os.WriteFile(filepath.Join(p.dir, "kubeconfig"), []byte(config), 0o600))
	t.Log("kubeadm init has finished; the kubeconfig is in", p.dir)
	return p
}

// tryAsOperator runs a script on the host, where kubectl and helm use this cluster.
func (p controlPlane) tryAsOperator(script string) (string, error) {
	cmd := exec.Command("bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = p.dir, append(os.Environ(), "HOME="+p.dir, "KUBECONFIG="+filepath.Join(p.dir, "kubeconfig"))
	return output(cmd)
}

func (p controlPlane) asOperator(t *testing.T, script string) string {
	t.Helper()
	out, err := p.tryAsOperator(script)
	must(t, err)
	return out
}

// awaitAsOperator repeats a script until it succeeds.
func (p controlPlane) awaitAsOperator(t *testing.T, script string) (out string) {
	t.Helper()
	eventually(t, "a script to succeed", func() (err error) { out, err = p.tryAsOperator(script); return err })
	return out
}

// clientTLS returns the settings of a client with the files NAME.crt, NAME.key and ca.crt of a directory.
func clientTLS(t *testing.T, dir, name string) *tls.Config {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
	must(t, err)
	ca, err := os.ReadFile(filepath.Join(dir, "ca.crt"))
	must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	return config
}
