package bootstrap

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/config"
)

func TestCheckRestored_RefusesToMakeSeveralClusters(t *testing.T) {
	parse := func(args ...string) *config.Server {
		s, _, err := config.Parse(append(args, "--data-dir=d"), []string{"ETCD_INITIAL_CLUSTER=m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380", "ETCD_NAME=m1"}, "etcd")
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	err := CheckRestored(parse(), 1)
	if err == nil {
		t.Fatal("a member that was restored alone starts as one of two")
	}
	for _, want := range []string{"ETCD_INITIAL_CLUSTER names m1, m2", "--name m1 --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380 --initial-advertise-peer-urls http://10.0.0.1:2380"} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("%v: no %q", err, want)
		}
	}
	if err := CheckRestored(parse(), 2); err != nil {
		t.Errorf("restored with all members: %v", err)
	}
	if err := CheckRestored(parse("--initial-cluster=m1=http://10.0.0.1:2380"), 1); err != nil {
		t.Errorf("alone: %v", err)
	}
}
