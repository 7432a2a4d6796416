//go:build process

package vm

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
)

// release is an installation of the chart.
type release struct {
	controlPlane
	client *clientv3.Client // connects as root
	ledger ledger
}

// The cluster is a new one, which kubeadm creates with kvorum's image.
func TestChart(t *testing.T) {
	r := &release{controlPlane: startControlPlane(t, kvorumRepository)}
	r.await(t, isKvorum)
	r.install(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"upgrade", r.upgrade}, {"lost disk", r.loseDisk}, {"scale", r.scale}, {"eviction", r.evict},
		{"restore", r.restore}, {"memory", r.load},
	} {
		t.Run(step.name, func(t *testing.T) {
			step.run(t)
			r.ledger.add(t, r.client, 5)
			must(t, r.ledger.compare(t, r.client))
		})
	}
}

func (r *release) install(t *testing.T) {
	r.run(t, "bash -eu /payload/addons.sh; mkdir -p /volumes/{0..9}")
	var objects strings.Builder
	for i := range 10 {
		mode := "ReadWriteOnce"
		if i == 0 {
			mode = "ReadWriteMany"
		}
		fmt.Fprintf(&objects, `apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-%d}
spec:
  capacity: {storage: 20Gi}
  accessModes: [%s]
  local: {path: /volumes/%[1]d}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
---
`, i, mode)
	}
	fmt.Fprintf(&objects, `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: test}
spec: {type: NodePort, selector: {app.kubernetes.io/component: member}, ports: [{port: 2379, nodePort: %d}]}
`, nodePort)
	must(t, os.WriteFile(filepath.Join(r.dir, "objects.yaml"), []byte(objects.String()), 0o600))
	onHost(t, "cp", "-r", "../../deploy/helm/kvorum", filepath.Join(r.dir, "chart"))
	onHost(t, "cp", shippedBinary(t, "amd64"), r.dir)
	r.awaitAsOperator(t, "kubectl apply --validate=false -f objects.yaml")
	r.asOperator(t, `./kvorum cert authority
		./kvorum cert client root --authority-file authority.pem --dir root
		kubectl create secret generic kvorum-ca --from-file=authority.pem
		kubectl create secret generic kvorum-root --from-literal=password=secret
		helm install kvorum ./chart --set image.repository=images.invalid/kvorum --set-string image.tag=1 \
			--set tls.existingSecret=kvorum-ca --set auth.existingSecret=kvorum-root --set backup.existingClaim=backups \
			--set resources.limits.memory=512Mi`)
	r.client = connect(t, clientTLS(t, filepath.Join(r.dir, "root"), "root"), "https://"+r.ports[nodePort])
	r.awaitVoters(t, 3)
	r.ledger.add(t, r.client, 20)
	t.Log("the chart is installed")
}

// awaitVoters waits until n pods are ready and current, and the cluster has no other members.
func (r *release) awaitVoters(t *testing.T, n int) {
	t.Helper()
	r.awaitAsOperator(t, fmt.Sprintf(`kubectl rollout status statefulset/kvorum --timeout 1m
		kubectl wait --for condition=Ready --timeout 1m pod/kvorum-{0..%d}`, n-1))
	eventually(t, "the members", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		list, err := r.client.MemberList(ctx)
		if err == nil && len(list.Members) != n {
			err = fmt.Errorf("got %v, want %d members", list.Members, n)
		}
		return err
	})
}

// keepWriting writes until the returned function is called.
func (r *release) keepWriting(t *testing.T) func() {
	stop := r.ledger.write(t, r.client, time.Second/2)
	return func() { t.Log("writes:", stop()) }
}

const (
	inPod       = "kubectl exec kvorum-0 -- kvorum --user root:secret --dial-timeout 30s --command-timeout 2m "
	helmUpgrade = "helm upgrade kvorum ./chart --reuse-values --timeout 15m "
)

// checkQuiet fails the test if doctor or a log reports a problem that does not exist.
func (r *release) checkQuiet(t *testing.T) {
	t.Helper()
	out, _ := r.tryAsOperator(inPod + "doctor -w json 2>/dev/null")
	var report struct{ Findings []struct{ ID, Title string } }
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatalf("doctor: %v\n%s", err, out)
	}
	sharedHost := false
	for _, f := range report.Findings {
		switch f.ID {
		case "shared-host":
			sharedHost = true
		case "disk-slow", "election-timeout-short": // These are true of an emulated machine.
			t.Log("doctor:", f.Title)
		default:
			t.Errorf("doctor: %s: %s", f.ID, f.Title)
		}
	}
	if !sharedHost {
		t.Error("doctor does not report that all members run on one node")
	}
	for line := range strings.Lines(r.asOperator(t, "kubectl logs -l app.kubernetes.io/component=member --tail -1")) {
		if strings.Contains(line, `"remedy"`) {
			t.Errorf("a member has logged a remedy: %s", line)
		}
	}
}

func (r *release) upgrade(t *testing.T) {
	defer r.keepWriting(t)()
	r.asOperator(t, helmUpgrade+"--set-string image.tag=2")
	r.awaitVoters(t, 3)
	r.checkQuiet(t)
}

func (r *release) loseDisk(t *testing.T) {
	defer r.keepWriting(t)()
	r.asOperator(t, "kubectl delete pvc/data-kvorum-1 pod/kvorum-1")
	r.awaitVoters(t, 3)
	r.checkQuiet(t)
}

func (r *release) scale(t *testing.T) {
	defer r.keepWriting(t)()
	for _, n := range []int{4, 3} {
		r.asOperator(t, fmt.Sprint(helmUpgrade, "--set replicas=", n))
		r.awaitVoters(t, n)
	}
}

func (r *release) evict(t *testing.T) {
	defer r.keepWriting(t)()
	evict := func(pod string) string {
		return fmt.Sprintf(`echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}' |
			kubectl create --raw /api/v1/namespaces/default/pods/%[1]s/eviction -f -`, pod)
	}
	r.awaitAsOperator(t, "kubectl cordon node1; "+evict("kvorum-2"))
	if out, err := r.tryAsOperator(evict("kvorum-1")); err == nil || !strings.Contains(out, "disruption budget") {
		t.Errorf("the eviction of a second member: %s", out)
	}
	r.awaitAsOperator(t, "kubectl get pod kvorum-2 | grep Pending")
	r.ledger.add(t, r.client, 5)
	r.asOperator(t, "kubectl uncordon node1")
	r.awaitVoters(t, 3)
}

// restore deletes all keys, and runs the steps of the manual.
func (r *release) restore(t *testing.T) {
	r.asOperator(t, inPod+"backup now")
	deletion, err := r.client.Delete(t.Context(), "/", clientv3.WithPrefix())
	must(t, err)

	page, err := os.ReadFile("../../docs/guides/kubernetes.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Restore a backup\n")
	section, _, _ = strings.Cut(strings.ReplaceAll(section, "\n   ", "\n"), "\n## ")
	_, pod, _ := strings.Cut(section, "```yaml\n")
	pod, _, _ = strings.Cut(pod, "```")
	pod = strings.NewReplacer("registry.example.com/kvorum:VERSION", "images.invalid/kvorum:2",
		"[kvorum, restore,", fmt.Sprintf("[kvorum, restore, --revision=%d,", deletion.Header.Revision-1)).Replace(pod)
	must(t, os.WriteFile(filepath.Join(r.dir, "restore.yaml"), []byte(pod), 0o600))
	for _, command := range regexp.MustCompile(`(?m)^(kubectl .*)`).FindAllStringSubmatch(section, -1) {
		t.Logf("%s\n%s", command[0], r.asOperator(t, command[1]))
	}
	r.awaitVoters(t, 3)
}

// load gives each member more data than its memory limit, and requests all of it at once. Emulated encryption is slow,
// so the members themselves copy most values, and the control plane is stopped. No step can follow this one.
func (r *release) load(t *testing.T) {
	r.run(t, "systemctl stop kubelet kube-proxy; pkill -KILL '^(kube-|etcd)'")
	const keys, versions = 16, 70
	value := make([]byte, 512<<10)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	commit := func(ops ...clientv3.Op) int64 {
		var response *clientv3.TxnResponse
		eventually(t, "a large write", func() (err error) {
			response, err = r.client.Txn(t.Context()).Then(ops...).Commit()
			return err
		})
		return response.Header.Revision
	}
	var rewrites []clientv3.Op
	for i := range keys {
		key := fmt.Sprint("/load/", i)
		commit(clientv3.OpPut(key, string(value)))
		rewrites = append(rewrites, clientv3.OpPut(key, "", clientv3.WithIgnoreValue()))
	}
	var revisions []int64
	for range versions {
		revisions = append(revisions, commit(rewrites...))
	}
	t.Log("the writes have finished")
	var reads errgroup.Group
	for _, revision := range revisions {
		reads.Go(func() error {
			all, err := r.readLoad(t.Context(), revision)
			if err == nil && (len(all.Kvs) != keys || !bytes.Equal(all.Kvs[0].Value, value)) {
				err = fmt.Errorf("revision %d has %d of %d keys, or a wrong value", revision, len(all.Kvs), keys)
			}
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		t.Error(err)
	}
	events := r.run(t, `for limit in $(grep -lx 536870912 /sys/fs/cgroup/kubepods.slice/*/*/memory.max); do
		cd ${limit%/*}; grep -h -e '^oom_kill ' -e '^max ' -e '^anon ' memory.events memory.stat; done`)
	t.Log(events)
	if r.run(t, "pgrep -cx kvorum") != "3\n" || strings.Count(events, "oom_kill 0\n") != 3 {
		t.Error("a member was killed")
	}
}

// readLoad reads the keys of load at a revision. The concurrent reads exceed the member's memory for unread responses, so
// it rejects some of them, under emulation for longer than etcd's client retries. Any other error is final.
func (r *release) readLoad(ctx context.Context, revision int64) (*clientv3.GetResponse, error) {
	limitReached := regexp.MustCompile("REFUSED_STREAM|too many unread responses")
	for began := time.Now(); ; time.Sleep(time.Second) {
		all, err := r.client.Get(ctx, "/load/", clientv3.WithPrefix(), clientv3.WithRev(revision))
		if err == nil || !limitReached.MatchString(err.Error()) || time.Since(began) > stepTimeout {
			return all, err
		}
	}
}
