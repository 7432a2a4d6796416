package release

import (
	"fmt"
	"os"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/recipe/kv"
	"github.com/kvorum/kvorum/internal/recipe/machines"
)

// The sample has the format of commit 14c355d2, which every later version must read. Each line is a key and its value.
// A rollout of /c/ is running, and /d/ is partly written.
func TestStoredKeys_RemainReadable(t *testing.T) {
	sample, err := os.ReadFile("testdata/stored.txt")
	must(t, err)
	withFolder(t, func(t *testing.T, f fixture) {
		const reportLease = 4 // the record of the report names it
		_, err := f.Store.Lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: reportLease, TTL: 100})
		must(t, err)
		for line := range strings.Lines(string(sample)) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), " ")
			var lease int64
			if machines.IsReport(key) {
				lease = reportLease
			}
			f.store.Write(kv.Put(key, []byte(value), lease))
		}
		r, values, err := f.Get(t.Context(), 2)
		must(t, err)
		equal(t, fmt.Sprintln(r.Status, r.Author, r.Message, r.Previous, r.Time.Year(), show(values)), "running alice why 1 2000 a=2\n")
		p, err := f.Rollout(t.Context())
		must(t, err)
		equal(t, p.Machines[0], MachineState{
			Machine: "m", Target: "/c/", Selected: true, Outcome: machines.Applied, Release: 2, confirmed: true,
		})
		equal(t, f.follow("m").history(), "a=2")

		f.Prefix = "/d/"
		equal(t, f.content(), "a=2 b=1")
		equal(t, f.follow("").history(), "a=2 b=2")
		must(t, f.rollBack(0))
		equal(t, f.content(), "a=1 b=1")
	})
}
