package clientcmd

import (
	"context"
	"io"
	"testing"

	"github.com/kvorum/kvorum/internal/cli"
)

// A token that is not given follows from the file, so the default must not be taken for one.
func TestRestore_DistinguishesTokenFromDefault(t *testing.T) {
	for _, tt := range []struct {
		args []string
		want string
	}{
		{nil, ""},
		{[]string{"--initial-cluster-token=etcd-cluster"}, "etcd-cluster"},
	} {
		root := New(Etcdutl)
		var got cli.RestoreOptions
		AddRestore(root, func(_ context.Context, o cli.RestoreOptions) error { got = o; return nil })
		root.SetArgs(append([]string{"snapshot", "restore", "file"}, tt.args...))
		root.SetErr(io.Discard)
		if err := root.Execute(); err != nil || got.Snapshot != "file" || got.Token != tt.want {
			t.Errorf("%v: %+v, %v; want the token %q", tt.args, got, err, tt.want)
		}
	}
}
