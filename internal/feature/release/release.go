// Package release has what all sides of a release share: the stored records and state, and the decision which content a machine
// must use. Package publisher records numbered versions of a folder and rolls them out in stages. Packages subscriber and poll deliver
// them to machines. They are stored in ordinary keys below Root + FOLDER + ".release/":
//
//	log/NUMBER     the record of a release, which names the pages of its manifest
//	data/HASH      a value, or a page of a manifest, named by its SHA-256
//	lock           the one publisher's last step, on its lease
//	stages         the folder's own stages, if it has any (publisher/folderstages.go)
//	state/head     the current release, and its changes until the folder contains them all
//	state/rollout  the candidate's changes and the selected machines, on the publisher's lease
//	names/STAGE/N  a part of the selected machines of a large stage, on that lease (namelists.go)
//
// # Terms
//
//   - The publisher is the process that makes a release. Its changes are a candidate while they pass through the stages of a rollout.
//     It then promotes the candidate, by writing the folder, or withdraws it. Drift is what was edited outside any release.
//   - A machine is a name under which a program receives configuration, and a target is one thing that it configures, such as a
//     directory. Each target has a report: a key on a lease, which says what the target has applied (package machines).
//   - A Go program or the command sync runs a Subscriber, which watches the folder and keeps a copy of it. A poller instead sends long
//     polls over HTTP, and the server makes the same decisions on its behalf (package poll).
//
// # The rollout protocol
//
// The simple design writes the folder, waits, and writes the old values back if a machine complains. But every machine
// then has the bad values at once, and the undo needs a publisher that is still alive. So the folder is written last.
// Until then the changes exist only in state/rollout, which names the machines that must lay them over their copy of the
// folder, and which ends with the publisher's lease. Laying changes over a copy has the same result however many of them
// the copy already contains. That also hides a write of several transactions, whose changes state/head names.
//
// It remains to decide when a stage has passed. Waiting for errors is not enough: a machine that is dead, hung or cut off
// reports none. So the publisher asks for evidence, in rounds. It increments the round in state/rollout, and each selected
// machine applies the candidate, checks its health, and reports that round. A stage is one round, a time of observation,
// and another round.
//
// Rounds are not enough either, because a report belongs to a name, and the evidence must come from a process. A program
// that the candidate crashes is restarted, and each new process confirms the round before it dies. A clone with the same
// name uses the candidate, and its failure is never seen. So the publisher also tracks which process writes each report
// (publisher/subject.go), and a process takes a candidate only while no other contests its report (subscriber/participant.go). An orderly stop
// deletes the report and a crash does not, so the report's creation revision tells them apart, even if the publisher has
// missed the events in between.
//
// Finally, the conditions of a rollout can end while it runs. The publisher watches the keys that it is going to write, a
// restore revokes its lease, and its record remembers the machines that a repetition must select (attempt.go).
//
//	RO1: the folder is not written before all stages have passed.
//	RO2: a machine that takes part sees all changes of a release, or none.
//	RO3: each write of a publisher takes effect at most once, and only while it holds the lock.
//	RO4: before a release changes the folder, some release has the folder's content.
//	RO5: only the process that owns a report takes a candidate.
//	RO6: a stage passes only if, for each selected target, one process has confirmed the candidate before and after the
//	     whole observation. After the first stage, a Tolerance exempts some machines that were absent.
//	RO7: changes that have just failed are tried again on the same machines first. All retries together replace at
//	     most one machine, and only if it has left without a known failure.
//	RO8: a machine counts as recovered only by a report that it has made without the candidate.
//	RO9: in a subfolder that has releases of its own, a release writes only the edits of its document, and a rollback
//	     undoes only those, and what was released before the subfolder had releases (publisher/merge.go).
//	RO10: a manual stage passes only by an approval of that stage of that rollout, and a round that follows it.
//	RO11: unless its caller chooses stages or none, a change is rolled out in the folder's own stages, and one that the
//	     stages of another folder cover is rejected. Skipping stages creates no exemption (publisher/coverage.go). A rollback is immediate.
//	RO12: unless its caller chooses none, a change without stages is rejected if it repeats a failed rollout of any folder
//	     (publisher/failure.go).
//
// docs/decisions/0031-releases.md derives the times.
package release

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/connect/permission"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Root is the prefix of the releases of all folders.
const Root = keyspace.Releases

// The names within the releases of a folder.
const (
	Marker = keyspace.ReleaseMarker // separates the keys of a folder's releases from those of its subfolders

	LogKeys    = "log/"
	DataKeys   = "data/"
	StagesKey  = "stages"
	NameKeys   = "names/"
	LockKey    = keyspace.ReleaseLock
	StateKeys  = keyspace.ReleaseState
	HeadKey    = StateKeys + "head"
	RolloutKey = StateKeys + "rollout"
)

// Retained is the number of a folder's newest releases that are kept, besides the current one and its predecessor.
const Retained = 50

// Subject returns the subject of a grant on the releases of a folder and of those below it.
func Subject(folder string) permission.Subject {
	return permission.PrefixSubject(Root+folder).Named("--releases", folder)
}

// CheckFolder returns an error if a folder cannot have releases.
func CheckFolder(prefix string) error {
	switch {
	case strings.HasPrefix(Root, prefix), strings.HasPrefix(prefix, Root):
		return kvstore.Invalid("folder", "%q cannot have releases, because they are stored below %s", prefix, Root)
	case !strings.HasSuffix(prefix, "/"):
		return kvstore.Invalid("folder", "%.200q must end with a slash", prefix)
	case strings.Contains(prefix, "/"+Marker):
		return kvstore.Invalid("folder", "%.200q cannot have releases, because the name %s is reserved", prefix, Marker)
	}
	return nil
}

// Folder gives access to the releases of one folder. Its methods return rejections as *kvstore.Error.
type Folder struct {
	Store   kvstore.Store
	Prefix  string
	Timeout time.Duration // limits each request

	// MayRead, if not nil, returns false if the user certainly may not read the keys with a prefix. Reads that are optional are
	// then skipped, so that the audit log has no denial for them.
	MayRead func(ctx context.Context, prefix string) bool
}

// CheckAccess returns the denial that MayRead predicts for the keys of the releases.
func (f Folder) CheckAccess(ctx context.Context) error {
	if f.MayRead != nil && !f.MayRead(ctx, f.Key(StateKeys)) {
		return rpctypes.ErrPermissionDenied
	}
	return nil
}

// Key returns the key, or the prefix, that has a name within the folder's releases.
func (f Folder) Key(name string) string { return Root + f.Prefix + Marker + name }

// RecordKey returns the key of a release's record.
func (f Folder) RecordKey(number int64) string { return f.Key(fmt.Sprintf("%s%010d", LogKeys, number)) }

// Read returns the keys with a prefix, and the revision at which they were read.
func (f Folder) Read(ctx context.Context, prefix string) ([]*mvccpb.KeyValue, int64, error) {
	if err := CheckFolder(f.Prefix); err != nil {
		return nil, 0, err
	}
	kvs, header, err := view.Read(ctx, f.Store, prefix, clientv3.GetPrefixRangeEnd(prefix), f.Timeout)
	return kvs, header.GetRevision(), err
}

// Encode returns the JSON of a value that is stored below Root.
func Encode(value any) []byte {
	b, err := json.Marshal(value)
	if err != nil {
		panic("release: values always encode: " + err.Error())
	}
	return b
}

// Decode parses the JSON of a key below Root. Its error names the key.
func Decode(pair *mvccpb.KeyValue, into any) error {
	if err := json.Unmarshal(pair.Value, into); err != nil {
		return fmt.Errorf("the key %q is damaged; delete it: %w", pair.Key, err)
	}
	return nil
}

// IsDenial reports whether a request has failed for lack of a permission.
func IsDenial(err error) bool { return kvstore.Is(err, rpctypes.ErrPermissionDenied) }
