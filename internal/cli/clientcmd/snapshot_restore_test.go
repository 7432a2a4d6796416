package clientcmd

import (
	"context"
	"fmt"
	"io"
	"strings"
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

func TestRestore_BumpsByDefaultUnlessItIsEtcds(t *testing.T) {
	for _, tt := range []struct {
		byDefault uint64
		flags     string
		want      string // the bump, and whether it is the default
	}{
		{1000, "", "1000 true"},
		{1000, "--mark-compacted", "1000 true"},
		{1000, "--bump-revision=5", "5 false"},
		{1000, "--bump-revision=5 --mark-compacted", "5 false"},
		{1000, "--bump-revision=0", "0 false"},
		{1000, "--mark-compacted=false", "refused"},
		{0, "", "0 false"},
		{0, "--bump-revision=5", "refused"},
	} {
		root, got := New(Etcdutl), "refused"
		cli.Of(root).Hooks.Restore.Set(cli.Restorer{Bump: tt.byDefault, Restore: func(_ context.Context, o cli.RestoreOptions) error {
			got = fmt.Sprint(o.BumpRevision, o.DefaultBump)
			return nil
		}})
		root.SetArgs(strings.Fields("snapshot restore file " + tt.flags))
		root.SetErr(io.Discard)
		if err := root.Execute(); got != tt.want {
			t.Errorf("%q with the default %d: %s, %v; want %s", tt.flags, tt.byDefault, got, err, tt.want)
		}
	}
}
