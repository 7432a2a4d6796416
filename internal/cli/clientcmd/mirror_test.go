//go:build process

package clientcmd

import (
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

func TestMirror_CopiesKeysAndThenEachRevisionAtOnce(t *testing.T) {
	server := process.Start(t, process.Options{})
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{server.ClientAddr}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	change := func(ops ...clientv3.Op) {
		t.Helper()
		if _, err := c.Txn(t.Context()).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	change(clientv3.OpPut("a/1", "one"), clientv3.OpPut("a/2", "two"), clientv3.OpPut("a/3", "three"), clientv3.OpPut("b", "other"))

	copies := c.Watch(t.Context(), "copy/", clientv3.WithPrefix())
	mirror := start(t, server, Etcdctl, "make-mirror", server.ClientAddr, "--prefix=a/", "--dest-prefix=copy/", "--max-txn-ops=2")
	await := func(want string) {
		t.Helper()
		var got []string
		for len(got) < strings.Count(want, " ")+1 {
			r, ok := <-copies
			if !ok || r.Err() != nil {
				t.Fatal(r.Err())
			}
			for _, e := range r.Events {
				got = append(got, e.Type.String()+":"+string(e.Kv.Key)+"="+string(e.Kv.Value))
			}
			if len(r.Events) > 1 {
				got[len(got)-1] += ";" // the end of a revision with several changes
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("copied %s, want %s", strings.Join(got, " "), want)
		}
	}
	await("PUT:copy/1=one PUT:copy/2=two; PUT:copy/3=three")
	change(clientv3.OpDelete("a/1"), clientv3.OpPut("a/4", "four"), clientv3.OpPut("b", "other"))
	await("DELETE:copy/1= PUT:copy/4=four;")
	change(clientv3.OpPut("a/5", "five"))
	await("PUT:copy/5=five")
	mirror.interrupt()
	mirror.ends(int(exit.Signal))

	// Each copy would be copied again.
	for _, args := range [][]string{{}, {"--rev=2"}, {"--prefix=a/", "--dest-prefix=a/b/"}} {
		code, _, stderr := runCommand("kvorum", "", append([]string{"make-mirror", server.ClientAddr, "--endpoints=" + server.ClientAddr}, args...)...)
		if code != int(exit.BadArgs) || !strings.Contains(stderr, "the same cluster") {
			t.Errorf("%q to the own cluster: exit code %d, %s", args, code, stderr)
		}
	}

	// A destination that cannot be reached is an error.
	code, _, stderr := runCommand("kvorum", "", "make-mirror", "127.0.0.1:1", "--endpoints="+server.ClientAddr, "--command-timeout=300ms")
	if code != int(exit.BadConnection) || !strings.Contains(stderr, "127.0.0.1:1") {
		t.Errorf("without a destination: exit code %d, %s", code, stderr)
	}
}
