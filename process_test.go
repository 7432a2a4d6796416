package kvorum_test

import (
	"runtime"
	"runtime/metrics"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum"
)

// process returns the settings of this process that the command kvorum changes for its servers.
func process() (settings [4]uint64) {
	limits := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(limits)
	mask := syscall.Umask(0)
	syscall.Umask(mask)
	return [4]uint64{limits[0].Value.Uint64(), limits[1].Value.Uint64(), uint64(runtime.GOMAXPROCS(0)), uint64(mask)}
}

func TestStart_LeavesTheProcessToItsProgram(t *testing.T) {
	before := process()
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if after := process(); after != before {
		t.Errorf("percentage of garbage, memory limit, threads and umask were %v and are %v", before, after)
	}
}
