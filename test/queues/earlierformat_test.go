//go:build process && unix

package queues

import (
	"testing"

	"github.com/kvorum/kvorum/fault"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// earlierFormat is a cluster whose last member keeps it at format 10.
var earlierFormat = cluster.Options{Members: 3, LastRelease: 1, Release: "0.9.0"}

func TestQueues_WorkInAnEarlierFormat(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	o := earlierFormat
	o.LastRelease = 2 // as during an upgrade
	testQueues(t, cluster.Start(t, o))
}

// Below format 11, only the history shows whether an earlier attempt has added a job whose key has expired.
func TestEnqueue_InAnEarlierFormatRejectsALateAttemptAfterACompaction(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	u := cluster.Start(t, earlierFormat).Members[0].User()
	const request = "POST queues/mail?id=added&id_ttl=1"
	keyed := u.With("Idempotency-Key", "first")
	keyed.Want(request, "", 201, `{"id":1,`)
	u.Await("GET kv?key=/kvorum/queues/mail/ids/added", `"error"`)
	keyed.Want(request, "", 200, `{"id":1,"duplicate":true}`)
	u.Run("put later revision")
	u.Run("compaction " + u.Revision())
	keyed.Want(request, "", 503, fault.AttemptTooOld.Text[:40])
}

// Below format 11, hosts of all versions must derive the same marker from a job, or they reject each other's repetitions.
func TestEnqueue_InAnEarlierFormatWritesTheMarkerOfAllVersions(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	c := cluster.Start(t, earlierFormat)
	u, earlier := c.Members[0].User(), c.Members[2].User()
	u.With("Idempotency-Key", "job").Want("POST queues/mail", "text", 201, `{"id":1,`)
	u.Want("GET kv?key=/kvorum/queues/mail/ids/", "", 200, "38ad6b9415686b36285222bd9643f28e")
	earlier.With("Idempotency-Key", "job").Want("POST queues/mail", "text", 200, `{"id":1,"duplicate":true}`)
}
