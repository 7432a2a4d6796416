//go:build process

package kubernetes

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/testenv/cputime"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

var objects = flag.Int("objects", 20_000, "how many config maps of 10 KB BenchmarkCacheFill stores")

// BenchmarkCacheFill measures how long a kube-apiserver needs from its start until it is ready,
// and until it has read all config maps into its watch cache, with kvorum and with the etcd of
// test/bench. read-s is the time in which it waited for pages of config maps, and cpu-s the
// CPU time of the server below it.
//
//	PATH=bin/kube/bin:$PATH go test -tags process ./test/kubernetes -run - -bench CacheFill -objects 100000
//
// The Makefile says how to install kube-apiserver.
func BenchmarkCacheFill(b *testing.B) {
	if _, err := exec.LookPath("kube-apiserver"); err != nil {
		b.Skip(err)
	}
	for _, server := range []struct {
		name   string
		binary func(testing.TB) string
	}{{"kvorum", process.Binary}, {"etcd", buildEtcd}} {
		b.Run(server.name, func(b *testing.B) {
			binary := server.binary(b)
			var sum cacheFill
			for b.Loop() {
				one := fillCache(b, binary)
				sum.ready += one.ready
				sum.filled += one.filled
				sum.read += one.read
				sum.cpu += one.cpu
				sum.bytes += one.bytes
			}
			n := float64(b.N)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(sum.ready/n, "ready-s")
			b.ReportMetric(sum.filled/n, "filled-s")
			b.ReportMetric(sum.read/n, "read-s")
			b.ReportMetric(sum.cpu/n, "cpu-s")
			b.ReportMetric(sum.bytes/n/1e6, "MB")
		})
	}
}

// buildEtcd builds the version of etcd that test/bench compares with.
func buildEtcd(t testing.TB) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "etcd")
	build := exec.Command("go", "build", "-o", binary, "go.etcd.io/etcd/server/v3")
	build.Dir = "../bench/etcd"
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build etcd: %v\n%s", err, out)
	}
	return binary
}

// cacheFill has the figures of one start of kube-apiserver, in seconds.
type cacheFill struct{ ready, filled, read, cpu, bytes float64 }

var readTime = regexp.MustCompile(`(?m)^etcd_request_duration_seconds_sum\{.*operation="list".*resource="configmaps".*\} (\S+)`)

// fillCache stores the objects in a new server, and starts a kube-apiserver above it.
func fillCache(b *testing.B, binary string) (f cacheFill) {
	store := process.Start(b, process.Options{Binary: binary, Flags: []string{"--quota-backend-bytes=" + strconv.Itoa(64<<30)}})
	defer store.Stop()
	f.bytes = storeConfigMaps(b, store.ClientAddr)
	cpu := func() float64 { return cpuSeconds(b, store.PID()) }
	// What the server still does because of the writes is not to be measured.
	await(b, "the server to be idle", func() bool {
		before := cpu()
		time.Sleep(time.Second)
		return cpu()-before < 0.1
	})

	before, began := cpu(), time.Now()
	api := launchAPIServer(b, []string{store.ClientAddr})
	defer api.kill()
	defer func() {
		if b.Failed() {
			b.Logf("the end of the output of kube-apiserver:\n%s", lastLines(api.output.String(), 60))
		}
	}()
	var metrics []byte
	await(b, "kube-apiserver to be ready, with a full cache", func() bool {
		if f.ready == 0 && api.ready() {
			f.ready = time.Since(began).Seconds()
		}
		if f.filled == 0 {
			_, metrics, _ = api.do(b.Context(), http.MethodGet, "/metrics", nil) // refused before it listens
			if cacheFills.Match(metrics) {
				f.filled, f.cpu = time.Since(began).Seconds(), cpu()-before
			}
		}
		return f.ready > 0 && f.filled > 0
	})
	found := readTime.FindSubmatch(metrics)
	if found == nil {
		b.Fatal("kube-apiserver does not say how long it has read config maps")
	}
	f.read, _ = strconv.ParseFloat(string(found[1]), 64) // a number, as all metrics
	if n := api.cachedConfigMaps(b); n != *objects {
		b.Errorf("the cache has %d config maps, not %d", n, *objects)
	}
	return f
}

// await is wait.For for conditions that need minutes with many objects. It polls less often, because the
// metrics of kube-apiserver take it much CPU time.
func await(b *testing.B, what string, holds func() bool) {
	b.Helper()
	for end := time.Now().Add(5 * time.Minute); !holds(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(end) {
			b.Fatalf("waited too long for %s", what)
		}
	}
}

// cpuSeconds returns the CPU time, user and system, that a process has used.
func cpuSeconds(b *testing.B, pid int) float64 {
	b.Helper()
	used, err := cputime.Of(pid)
	if err != nil {
		b.Fatal(err)
	}
	return used.Seconds()
}

// cachedConfigMaps returns how many config maps the cache has. Version 0 asks for those in the cache,
// and for metadata alone the response remains small.
func (a *apiserver) cachedConfigMaps(b *testing.B) int {
	b.Helper()
	r, err := http.NewRequestWithContext(b.Context(), http.MethodGet, a.url+configMaps+"?resourceVersion=0", nil)
	if err != nil {
		b.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Accept", "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1")
	response, err := a.client.Do(r)
	if err != nil {
		b.Fatal(err)
	}
	defer response.Body.Close()
	var list struct{ Items []struct{} }
	if err := json.NewDecoder(response.Body).Decode(&list); err != nil {
		b.Fatal(err)
	}
	return len(list.Items)
}

// storeConfigMaps stores the objects as a kube-apiserver does, and returns their bytes.
func storeConfigMaps(b *testing.B, endpoint string) (stored float64) {
	b.Helper()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	const writers = 32
	sizes := make([]int, writers)
	var all sync.WaitGroup
	for w := range writers {
		all.Go(func() {
			random := rand.NewChaCha8([32]byte{byte(w)})
			for i := w; i < *objects; i += writers {
				name, data := fmt.Sprintf("config-%07d", i), make([]byte, 10_000)
				_, _ = random.Read(data) // never fails
				key, value := "/registry/configmaps/default/"+name, encodeConfigMap(name, data)
				if _, err := client.Put(b.Context(), key, string(value)); err != nil {
					b.Error(err)
					return
				}
				sizes[w] += len(key) + len(value)
			}
		})
	}
	all.Wait()
	if b.Failed() {
		b.FailNow()
	}
	for _, size := range sizes {
		stored += float64(size)
	}
	return stored
}

// encodeConfigMap returns a config map of the namespace default in the format in which
// kube-apiserver stores objects: four bytes, then a message with the type and the object. The
// numbers are those of the fields in the .proto files of Kubernetes.
func encodeConfigMap(name string, data []byte) []byte {
	field := func(to []byte, number protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(to, number, protowire.BytesType), value)
	}
	created := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), 1_700_000_000)
	metadata := field(nil, 1, []byte(name))
	metadata = field(metadata, 3, []byte("default"))
	metadata = field(metadata, 5, []byte("uid-of-"+name))
	metadata = field(metadata, 8, created)
	entry := field(field(nil, 1, []byte("data")), 2, data)
	configMap := field(field(nil, 1, metadata), 3, entry) // 3: binaryData
	kind := field(field(nil, 1, []byte("v1")), 2, []byte("ConfigMap"))
	return append([]byte("k8s\x00"), field(field(nil, 1, kind), 2, configMap)...)
}
