package program

import (
	"path/filepath"
	"testing"
)

// EarlierEtcds are the releases of etcd that have a module in test/compat/etcd, oldest first. 3.5.12 lacks the fixes of
// 2024 for watches and compactions.
var EarlierEtcds = []string{"3.5.12", "3.5.37", "3.6.18"}

// Etcd returns one of etcd's programs, of the version in test/bench/etcd: server, etcdctl or etcdutl.
func Etcd(t testing.TB, name string) string {
	t.Helper()
	return buildEtcd(t, "test/bench/etcd", "etcd", name)
}

// EarlierEtcd returns the server of one of EarlierEtcds. Its etcdutl is in the same directory.
func EarlierEtcd(t testing.TB, version string) string {
	t.Helper()
	module, dir := "test/compat/etcd/"+version, "etcd-"+version
	buildEtcd(t, module, dir, "etcdutl")
	return buildEtcd(t, module, dir, "server")
}

// buildEtcd builds a program with the versions that a module requires, into a directory of the cache.
func buildEtcd(t testing.TB, module, dir, name string) string {
	t.Helper()
	source, err := root()
	if err != nil {
		t.Fatal(err)
	}
	binary, err := buildPackage(filepath.Join(source, module), "go.etcd.io/etcd/"+name+"/v3", dir, name)
	if err != nil {
		t.Fatal(err)
	}
	return binary
}
