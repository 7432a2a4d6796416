//go:build process

package kubernetes

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/authority"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// node is a control plane with the static pod that kubeadm writes.
type node struct {
	pod
	client *clientv3.Client
}

// newNode starts the static pod of a manifest, on another control plane with the changes that
// "kubeadm join" makes. The node and its loopback address have one address each in the test's
// network.
func newNode(t *testing.T, manifest string, ca *authority.Authority, n network, number int) *node {
	t.Helper()
	own, loopback := n.address(number), n.address(number+hostsMax/2)
	issued := ca.Issue("kube-etcd", func(c *x509.Certificate) {
		c.IPAddresses = []net.IP{net.ParseIP(own), net.ParseIP(loopback)}
	})
	certificates := t.TempDir()
	for name, data := range map[string][]byte{
		"ca.crt": ca.PEM, "server.crt": issued.Cert, "server.key": issued.Key, "peer.crt": issued.Cert, "peer.key": issued.Key,
	} {
		if err := os.WriteFile(filepath.Join(certificates, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	one := &node{pod: pod{
		container: readObjects(t, manifest)["Pod"].Spec.Containers[0],
		local: strings.NewReplacer("10.0.0.1", own, "127.0.0.1", loopback,
			"/etc/kubernetes/pki/etcd", certificates, "/var/lib/etcd", filepath.Join(t.TempDir(), "etcd")),
	}}
	if number > 0 {
		command := one.container.Command
		for i, arg := range command {
			switch {
			case strings.HasPrefix(arg, "--name="):
				command[i] = "--name=cp2"
			case strings.HasPrefix(arg, "--initial-cluster="):
				command[i] = "--initial-cluster=cp1=https://" + n.address(0) + ":2380,cp2=https://" + own + ":2380"
			}
		}
		one.container.Command = append(command, "--initial-cluster-state=existing")
	}
	one.start(t)

	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(ca.PEM)
	var err error
	one.client, err = clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + net.JoinHostPort(own, "2379")}, Logger: zap.NewNop(),
		TLS: &tls.Config{RootCAs: trusted, Certificates: []tls.Certificate{issued.TLS(t)}},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { one.client.Close() })
	return one
}

// TestKubeadm starts the first control plane, then adds another one as "kubeadm join" does.
func TestKubeadm(t *testing.T) {
	testenv.Full(t)
	manifests, err := filepath.Glob("testdata/kubeadm-*.yaml")
	if err != nil || len(manifests) != 2 {
		t.Fatal(manifests, err)
	}
	for _, manifest := range manifests {
		t.Run(filepath.Base(manifest), func(t *testing.T) {
			t.Parallel()
			ctx, n, ca := t.Context(), newNetwork(t), authority.New(t, "etcd-ca")
			first := newNode(t, manifest, ca, n, 0)
			first.awaitReady(t)
			older := first.container.LivenessProbe
			older.HTTPGet.Path = "/health?serializable=true"
			if !first.passes(t, older) {
				t.Error("the probe of older manifests fails")
			}
			if _, err := first.client.Put(ctx, "a", "1"); err != nil {
				t.Fatal(err)
			}

			address := "https://" + net.JoinHostPort(n.address(1), "2380")
			added, err := first.client.MemberAddAsLearner(ctx, []string{address})
			if err != nil {
				t.Fatal(err)
			}
			second := newNode(t, manifest, ca, n, 1)
			wait.For(t, "the promotion", func() bool {
				_, err := first.client.MemberPromote(ctx, added.Member.ID)
				return err == nil
			})
			second.awaitReady(t)
			if r, err := second.client.Get(ctx, "a"); err != nil || len(r.Kvs) != 1 {
				t.Errorf("the second control plane has %v, %v", r, err)
			}
		})
	}
}
