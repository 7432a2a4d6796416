//go:build process

package vm

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// The steps of docs/etcd/replace-etcd.md for a static pod.
const (
	manifest = "/etc/kubernetes/manifests/etcd.yaml"

	asEtcdClient = " --endpoints https://127.0.0.1:2379 --cacert /etc/kubernetes/pki/etcd/ca.crt" +
		" --cert /etc/kubernetes/pki/etcd/healthcheck-client.crt --key /etc/kubernetes/pki/etcd/healthcheck-client.key" +
		" --dial-timeout 1m --command-timeout 5m"

	checkMember = "kvorum import --check /var/lib/etcd -- $(sed -n 's/^ *- --/--/p' " + manifest + ")"
	swapImage   = "cp " + manifest + " /root/etcd.yaml\n" +
		"sed 's|image: .*|image: " + kvorumRepository + "/etcd:3.7.3|' /root/etcd.yaml >/root/new.yaml; mv /root/new.yaml " + manifest
	stopMember = "mv " + manifest + " /root/kvorum.yaml; while pgrep -x etcd; do sleep 1; done"
	rollBack   = "kvorum rollback-to-etcd /var/lib/etcd --discard-changes; mv /root/etcd.yaml " + manifest

	isReady     = "curl -sf -m 10 127.0.0.1:2381/readyz"
	isKvorum    = isReady + "; curl -sf -m 10 127.0.0.1:2381/metrics | grep -c ^kvorum_"
	isEtcd      = isReady + "; test -f /var/lib/etcd/member/snap/db"
	isForwarder = "grep -r 'forwarding clients to etcd' /var/log/pods; " + isReady
)

// objects records the config maps that kube-apiserver has acknowledged.
type objects struct {
	plane        controlPlane
	mu           sync.Mutex
	sent         int
	acknowledged []string // NAME=VALUE
}

func (o *objects) create(context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.sent++
	name, value := fmt.Sprint("object-", o.sent), fmt.Sprintf("%.16x", valueOf(uint64(o.sent)))
	_, err := o.plane.tryAsOperator("kubectl --request-timeout 10s create configmap " + name + " --from-literal value=" + value)
	if err == nil {
		o.acknowledged = append(o.acknowledged, name+"="+value)
	}
	return err
}

// check creates some more objects, and compares all.
func (o *objects) check(t *testing.T) {
	t.Helper()
	for range 5 {
		eventually(t, "a write", func() error { return o.create(t.Context()) })
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	stored := strings.Fields(o.plane.awaitAsOperator(t,
		`kubectl get configmaps -o jsonpath='{range .items[*]}{.metadata.name}={.data.value} {end}'`))
	for _, object := range o.acknowledged {
		if !slices.Contains(stored, object) {
			t.Fatalf("%s is missing from %s", object, stored)
		}
	}
}

func TestKubeadm_SwapRebootRollback(t *testing.T) {
	p := startControlPlane(t, etcdRepository)
	o := &objects{plane: p}
	o.check(t)
	p.run(t, "kvorum snapshot save /root/before.db"+asEtcdClient)
	t.Log(p.run(t, checkMember))

	// The control: how long does the kubelet take to replace the pod with the same image?
	stop := repeat(t, time.Second, o.create)
	p.run(t, "old=$(pgrep -x etcd); sed 's|^  labels:|&\\n    restarted: once|' "+manifest+" >/root/new.yaml; mv /root/new.yaml "+manifest+
		"\nwhile kill -0 $old; do sleep 1; done")
	o.check(t)
	t.Log("writes during a restart of etcd:", stop())
	beforeSwap := slices.Clone(o.acknowledged)

	stop = repeat(t, time.Second, o.create)
	p.run(t, swapImage)
	p.await(t, isKvorum)
	o.check(t)
	t.Log("writes during the swap:", stop())

	_, _ = p.try("systemctl reboot") // The connection may end before the command.
	p.qemu.ExitCode(t)
	p.boot(t)
	p.await(t, isKvorum)
	o.check(t)
	t.Log("rebooted")

	p.run(t, stopMember)
	p.run(t, rollBack+"; pkill -KILL -x kube-apiserver || true")
	p.await(t, isEtcd)
	o.acknowledged = beforeSwap
	o.check(t)
}

func TestStaticPods_SwapThreeMembers(t *testing.T) {
	kubeadm, pki := installed(t, "kubeadm")[0], t.TempDir()
	version := strings.TrimSpace(onHost(t, kubeadm, "version", "-o", "short"))
	config := filepath.Join(pki, "kubeadm.yaml")
	must(t, os.WriteFile(config, fmt.Appendf(nil, `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.1}
nodeRegistration: {name: node1, criSocket: "unix:///nonexistent"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: %s
encryptionAlgorithm: ECDSA-P256
certificatesDir: %s
`, version, pki), 0o600))
	for _, certificate := range []string{"etcd-ca", "etcd-healthcheck-client"} {
		onHost(t, kubeadm, "init", "phase", "certs", certificate, "--config", config)
	}
	pki = filepath.Join(pki, "etcd")
	guests := startGuests(t, 3, machine{payload: nodePayload(t, pki), systemd: true, cpus: 1, ports: []int{2379}})
	var endpoints []string
	var setup errgroup.Group
	for i, g := range guests {
		endpoints = append(endpoints, "https://"+g.ports[2379])
		setup.Go(func() error { _, err := g.try(fmt.Sprint("bash -eu /payload/member.sh ", i+1)); return err })
	}
	must(t, setup.Wait())
	onAll := func(script string) {
		t.Helper()
		for _, g := range guests {
			g.await(t, script)
		}
	}
	onAll("systemctl start kubelet")
	onAll(isEtcd)
	var l ledger
	secure := clientTLS(t, pki, "healthcheck-client")
	c := connect(t, secure, endpoints...)
	compare := func() {
		t.Helper()
		l.add(t, c, 20)
		for _, endpoint := range endpoints {
			must(t, l.compare(t, connect(t, secure, endpoint)))
		}
	}
	compare()
	beforeSwap := slices.Clone(l.acknowledged)
	for _, g := range guests {
		g.run(t, checkMember)
	}

	stop := l.write(t, c, time.Second/4)
	guests[0].run(t, swapImage)
	guests[0].await(t, isForwarder)
	for _, g := range guests[1:] {
		g.run(t, swapImage)
		g.await(t, isKvorum)
	}
	l.add(t, c, 20)
	t.Log("writes during the swap:", stop())
	compare()
	guests[0].await(t, "kvorum status"+asEtcdClient)

	for _, step := range []string{stopMember, rollBack} {
		for _, g := range guests {
			g.run(t, step)
		}
	}
	onAll(isEtcd)
	l.acknowledged = beforeSwap
	compare()
}
