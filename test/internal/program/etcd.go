package program

import (
	"path/filepath"
	"sync"
	"testing"
)

// etcdBuilds maps the name of a program to a function that builds it once.
var etcdBuilds sync.Map

// Etcd returns one of etcd's programs, of the version in test/bench/etcd: server, etcdctl or etcdutl.
func Etcd(t testing.TB, name string) string {
	t.Helper()
	build, _ := etcdBuilds.LoadOrStore(name, sync.OnceValues(func() (string, error) {
		source, err := root()
		if err != nil {
			return "", err
		}
		return buildPackage(filepath.Join(source, "test", "bench", "etcd"), "go.etcd.io/etcd/"+name+"/v3", "etcd", name)
	}))
	binary, err := build.(func() (string, error))()
	if err != nil {
		t.Fatal(err)
	}
	return binary
}
