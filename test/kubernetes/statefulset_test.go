//go:build process

package kubernetes

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/process"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

const podsMax = 5

// statefulSet does with processes what Kubernetes does with the pods of the manifest. Each
// pod has a loopback address of its own, which takes the place of its name.
type statefulSet struct {
	t       *testing.T
	network network
	volumes string // directory of the pods' volumes
	secrets string // directory that all pods mount, with the authority
	backups string // the same, for backups
	pods    []*pod // by ordinal; those beyond the number of replicas are deleted
	client  *clientv3.Client
}

func newStatefulSet(t *testing.T) *statefulSet {
	return newStatefulSetOf(t, readObjects(t, "../../deploy/kubernetes/kvorum.yaml")["StatefulSet"])
}

func newStatefulSetOf(t *testing.T, set object) *statefulSet {
	s := &statefulSet{t: t, network: newNetwork(t), volumes: t.TempDir(), secrets: t.TempDir(), backups: t.TempDir()}
	if out, err := exec.Command(process.Binary(t), "cert", "authority", "--dir="+s.secrets).CombinedOutput(); err != nil {
		t.Fatalf("cert authority: %v\n%s", err, out)
	}

	var endpoints []string
	for i := range podsMax {
		name := fmt.Sprintf("%s-%d", set.Metadata.Name, i)
		mapped := []string{
			"0.0.0.0", s.network.address(i),
			"/etc/kvorum", s.secrets, "/var/lib/kvorum", s.volume(i), "/var/backups/kvorum", s.backups,
		}
		for other := range podsMax {
			mapped = append(mapped, fmt.Sprintf("%s-%d.kvorum-members.shop.svc", set.Metadata.Name, other), s.network.address(other))
		}
		s.pods = append(s.pods, &pod{
			container: set.Spec.Template.Spec.Containers[0], address: s.network.address(i),
			fields: map[string]string{"metadata.name": name, "metadata.namespace": "shop"},
			local:  strings.NewReplacer(mapped...),
		})
		endpoints = append(endpoints, net.JoinHostPort(s.network.address(i), "2379"))
	}
	var err error
	if s.client, err = clientv3.New(clientv3.Config{Endpoints: endpoints[:set.Spec.Replicas], Logger: zap.NewNop()}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.client.Close() })
	return s
}

func (s *statefulSet) volume(ordinal int) string {
	return filepath.Join(s.volumes, fmt.Sprint(ordinal))
}

// start starts pods at once, as the policy Parallel demands.
func (s *statefulSet) start(ordinals ...int) {
	s.t.Helper()
	for _, i := range ordinals {
		s.pods[i].start(s.t)
	}
	for _, i := range ordinals {
		s.pods[i].awaitReady(s.t)
	}
}

func (s *statefulSet) delete(signal syscall.Signal, ordinals ...int) {
	var all sync.WaitGroup
	for _, i := range ordinals {
		all.Go(func() { s.pods[i].delete(signal) })
	}
	all.Wait()
}

func (s *statefulSet) loseVolume(ordinal int) {
	s.t.Helper()
	if err := os.RemoveAll(s.volume(ordinal)); err != nil {
		s.t.Fatal(err)
	}
}

// members returns the names of all members of the cluster, with an asterisk for learners, and
// its ID.
func (s *statefulSet) members() (names []string, cluster uint64) {
	s.t.Helper()
	list, err := s.client.MemberList(s.t.Context())
	if err != nil {
		s.t.Fatal(err)
	}
	for _, m := range list.Members {
		name := m.Name
		if m.IsLearner {
			name += "*"
		}
		names = append(names, name)
	}
	slices.Sort(names)
	return names, list.Header.ClusterId
}

func TestStatefulSet(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	_, cluster := s.members()

	// From here on, a client writes without a pause.
	writes, stop := context.WithCancel(t.Context())
	var written int
	var writer sync.WaitGroup
	writer.Go(func() {
		for writes.Err() == nil {
			one, cancel := context.WithTimeout(writes, 5*time.Second)
			if _, err := s.client.Put(one, fmt.Sprintf("key/%06d", written), ""); err == nil {
				written++
			}
			cancel()
			time.Sleep(5 * time.Millisecond)
		}
	})
	defer writer.Wait()
	defer stop()
	check := func(step string, want ...string) {
		t.Helper()
		if names, id := s.members(); !slices.Equal(names, want) || id != cluster {
			t.Fatalf("after %s: members %v of cluster %x, want %v of %x", step, names, id, want, cluster)
		}
	}
	three := []string{"kvorum-0", "kvorum-1", "kvorum-2"}

	for _, i := range []int{2, 1, 0} {
		s.delete(syscall.SIGTERM, i)
		s.start(i)
	}
	check("a rolling restart", three...)

	for i := range three {
		s.delete(syscall.SIGKILL, i)
		s.loseVolume(i)
		s.start(i)
		check(fmt.Sprintf("the loss of volume %d", i), three...)
	}

	s.start(3, 4)
	check("scaling up", "kvorum-0", "kvorum-1", "kvorum-2", "kvorum-3", "kvorum-4")
	s.delete(syscall.SIGTERM, 3, 4)
	for _, name := range []string{"kvorum-4", "kvorum-3"} {
		remove := exec.Command(process.Binary(t), "member", "remove", name, "--endpoints="+s.client.Endpoints()[0])
		if out, err := remove.CombinedOutput(); err != nil {
			t.Fatalf("member remove %s: %v\n%s", name, err, out)
		}
	}
	check("scaling down", three...)
	s.start(3) // with the volume of the removed member
	check("scaling up again", "kvorum-0", "kvorum-1", "kvorum-2", "kvorum-3")

	stop()
	writer.Wait()
	r, err := s.client.Get(t.Context(), "key/", clientv3.WithPrefix(), clientv3.WithCountOnly())
	if err != nil || r.Count < int64(written) || written == 0 {
		t.Errorf("%d keys after %d writes: %v", r.Count, written, err)
	}
}

// TestStatefulSet_OneMemberIsLeft repairs a cluster that has lost most of its disks, as
// docs/reference/kubernetes.md says.
func TestStatefulSet_OneMemberIsLeft(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	if _, err := s.client.Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	endpoints := s.client.Endpoints()
	s.client.SetEndpoints(endpoints[2])
	if _, err := s.client.Get(t.Context(), "a"); err != nil { // which waits until the last member has the key
		t.Fatal(err)
	}
	s.client.SetEndpoints(endpoints...)
	s.delete(syscall.SIGKILL, 0, 1, 2)
	s.loseVolume(0)
	s.loseVolume(1)
	for _, p := range s.pods {
		p.container.Env = append(slices.Clone(p.container.Env), variable{Name: "KVORUM_FORCE_NEW_CLUSTER", Value: "true"})
	}
	s.start(0, 1, 2)
	names, _ := s.members()
	r, err := s.client.Get(t.Context(), "a")
	if !slices.Equal(names, []string{"kvorum-0", "kvorum-1", "kvorum-2"}) || err != nil || len(r.Kvs) != 1 {
		t.Errorf("members %v with %v, %v", names, r, err)
	}
}

// TestStatefulSet_FoundsOnlyOneCluster starts the first pod with an empty volume while all
// others are down: it must wait for them.
func TestStatefulSet_FoundsOnlyOneCluster(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	_, cluster := s.members()
	if _, err := s.client.Put(t.Context(), "a", "1"); err != nil {
		t.Fatal(err)
	}
	s.delete(syscall.SIGTERM, 0, 1, 2)
	s.loseVolume(0)

	s.pods[0].start(t)
	s.pods[2].start(t) // has no quorum without the first
	wait.For(t, "the first pod to ask for the others", func() bool {
		return strings.Contains(s.pods[0].output.String(), "waiting to be added to the cluster")
	})
	s.start(1)
	s.pods[0].awaitReady(t)
	s.pods[2].awaitReady(t)
	names, id := s.members()
	r, err := s.client.Get(t.Context(), "a")
	if id != cluster || len(names) != 3 || err != nil || len(r.Kvs) != 1 {
		t.Errorf("members %v of cluster %x instead of %x with %v, %v", names, id, cluster, r, err)
	}
}

// TestStatefulSet_ForcesOnlyOneMember does the same although two members have their disks. Each of them would
// continue alone, and clients would reach two clusters.
func TestStatefulSet_ForcesOnlyOneMember(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	s := newStatefulSet(t)
	s.start(0, 1, 2)
	_, cluster := s.members()
	s.delete(syscall.SIGKILL, 0, 1, 2)
	s.loseVolume(0)
	for _, p := range s.pods {
		p.container.Env = append(slices.Clone(p.container.Env), variable{Name: "KVORUM_FORCE_NEW_CLUSTER", Value: "true"})
	}
	s.start(0, 1, 2)
	for _, endpoint := range slices.Clone(s.client.Endpoints()) {
		s.client.SetEndpoints(endpoint)
		if names, id := s.members(); len(names) != 3 || id != cluster {
			t.Errorf("at %s: members %v of cluster %x, want all of %x", endpoint, names, id, cluster)
		}
	}
}
