package publisher

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/feature/keys/txn"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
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
			f.store.Write(txn.Put(key, []byte(value), lease))
		}
		r, values, err := f.Get(t.Context(), 2)
		must(t, err)
		equal(t, fmt.Sprintln(r.Status, r.Author, r.Message, r.Previous, r.Time.Year(), show(values)), "running alice why 1 2000 a=2\n")
		p, err := f.Rollout(t.Context())
		must(t, err)
		equal(t, p.Machines[0], MachineState{
			Machine: "m", Target: "/c/", Selected: true, Outcome: machines.Applied, Release: 2, confirmed: true,
		})
		m := f.follow("m")
		time.Sleep(services.DefaultTTL + machines.Interval) // the writer of the sample's report could still be alive
		equal(t, m.history(), "a=1 b=1,a=2")

		f.Prefix = "/d/"
		equal(t, f.content(), "a=2 b=1")
		equal(t, f.follow("").history(), "a=2 b=2")
		must(t, f.rollBack(0))
		equal(t, f.content(), "a=1 b=1")
	})
}

// The sample has the fields that version 0.7.0 has added, which every later version must read.
func TestStoredRecord_NamesItsAttemptAndSubfolders(t *testing.T) {
	const sample = `{"number":2,"status":"failed","time":"2000-01-01T00:00:00Z","author":"alice","message":"why","previous":1,` +
		`"keys":1,"changes":1,"pages":[],"attempt":{"changes":"T1PNoYwrqgwDVLtfmj7L5e0Sq02OEbqHPC8RFhICuUU","machines":["m"]},` +
		`"without":["d2ViLw=="]}`
	withFolder(t, func(t *testing.T, f fixture) {
		f.store.Write(txn.Put(f.RecordKey(2), []byte(sample), 0))
		l, err := f.ReadLog(t.Context())
		must(t, err)
		r, ok := l.LastAttempt(release.HashOf([]release.Blob{}))
		equal(t, ok, true)
		equal(t, fmt.Sprint(r.Attempt.Machines, r.LeftOut(nil)), "[m] [web/]")
		equal(t, string(release.Encode(r)), sample)
	})
}

// The sample has the field that version 0.8.0 has added in commit 5ddae40a.
func TestStoredAttempt_NamesTheExcusedMachines(t *testing.T) {
	const sample = `{"changes":"x","machines":["m1","m2"],"excused":["m2"]}`
	var a release.Attempt
	must(t, json.Unmarshal([]byte(sample), &a))
	equal(t, fmt.Sprint(a.Blamed()), "[m1]")
	equal(t, string(release.Encode(a)), sample)
}

// The samples have the fields that version 0.8.0 has added for stages in commit 50ff3fd7.
func TestStoredRecord_NamesItsStagesAndApprovals(t *testing.T) {
	const common = `{"number":2,"status":"running","time":"2000-01-01T00:00:00Z","author":"alice","message":"why","previous":1,` +
		`"keys":1,"changes":1,"stages":"1:manual,5:manual","tolerate":"5%",` +
		`"approvals":[{"stage":1,"user":"bob","time":"2000-01-01T00:01:00Z"}],"pages":[],"observation":`
	for sample, awaits := range map[string]bool{
		common + `{"stage":1,"manual":true}}`:                  false,
		common + `{"stage":1,"until":"2000-01-01T00:02:00Z"}}`: false,
		common + `{"stage":2,"manual":true}}`:                  true,
	} {
		var r release.Record
		must(t, json.Unmarshal([]byte(sample), &r))
		equal(t, r.AwaitsApproval(r.Observation.Stage), awaits)
		equal(t, string(release.Encode(r)), sample)
	}
}
