package release

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/keys/txn"
)

// Status says what has become of a release.
type Status string

// The statuses of a release. Only the first two mean that the folder has had its content.
const (
	Released    Status = "released"
	Drift       Status = "drift" // it records edits that were made outside a release
	Running     Status = "running"
	Failed      Status = "failed"
	Aborted     Status = "aborted"
	Interrupted Status = "interrupted" // its publisher has disappeared; it is stored as Running
)

// Release describes one version of a folder.
type Release struct {
	Number   int64     `json:"number"`
	Status   Status    `json:"status" enum:"released,drift,running,failed,aborted,interrupted"`
	Reason   string    `json:"reason,omitempty" doc:"Why its rollout has ended early."`
	Time     time.Time `json:"time"`
	Author   string    `json:"author"`
	Message  string    `json:"message"`
	Previous int64     `json:"previous" doc:"The release that was current before it; 0: none."`
	Restores int64     `json:"restores,omitempty" doc:"For a rollback: the release whose content it has."`
	Repeats  int64     `json:"repeats,omitempty" doc:"The failed release whose changes it has written without stages."`
	Keys     int       `json:"keys"`
	Changes  int       `json:"changes" doc:"The number of keys that differ from the previous release."`

	Stages    string     `json:"stages,omitempty" doc:"The stages of its rollout, with their times."`
	Tolerate  string     `json:"tolerate,omitempty" doc:"How many machines could be absent from its rollout."`
	Approvals []Approval `json:"approvals,omitempty" doc:"Of its manual stages."`

	Course []StageCourse `json:"course,omitempty" doc:"The machines and the result of each stage."`
}

// A Record is the value of log/NUMBER.
type Record struct {
	Release
	Pages   []Blob   `json:"pages"`
	Attempt *Attempt `json:"attempt,omitempty"` // nil without stages

	Observation Observation `json:"observation,omitzero"` // the last that a running rollout has begun

	// Without names the subfolders that had releases of their own. The pages still list their keys, but the values are
	// not stored.
	Without [][]byte     `json:"without,omitempty"`
	Merge   *MergeRecord `json:"merge,omitempty"` // nil without such subfolders, and before version 0.8.0
}

// An Approval records that a person has let a manual stage pass.
type Approval struct {
	Stage int       `json:"stage"`
	User  string    `json:"user"`
	Time  time.Time `json:"time"`
}

// An Observation says what the publisher is waiting for. It is stored in the record, and not in state/rollout, because
// every machine receives each change of that key.
type Observation struct {
	Stage  int       `json:"stage"`
	Until  time.Time `json:"until,omitzero"`
	Manual bool      `json:"manual,omitempty"`
}

// IsApproved reports whether a person has approved a stage.
func (r Release) IsApproved(stage int) bool {
	return slices.ContainsFunc(r.Approvals, func(a Approval) bool { return a.Stage == stage })
}

// AwaitsApproval reports whether the rollout waits in a manual stage.
func (r Record) AwaitsApproval(stage int) bool {
	return r.Observation.Stage == stage && r.Observation.Manual && !r.IsApproved(stage)
}

// A StageCourse describes one stage for people. Until the stage begins, its machines are a forecast.
type StageCourse struct {
	Stage    string   `json:"stage" doc:"With its time."`
	Count    int      `json:"count" doc:"The number of machines that it adds to those of the earlier stages."`
	Machines []string `json:"machines" doc:"The first 20 of them."`

	Result  string   `json:"result,omitempty" enum:"passed,failed" doc:"Missing until the stage has ended."`
	Failed  []string `json:"failed,omitempty" doc:"The first 20 machines that have failed in it, also those of earlier stages."`
	Problem string   `json:"problem,omitempty" doc:"In a forecast: why the rollout would be rejected."`
}

// A MergeRecord is the part of a record that concerns subfolders with releases. Versions before 0.8.0 may
// have deleted its pages, so every reader must tolerate their loss.
type MergeRecord struct {
	Subfolders [][]byte `json:"subfolders"`          // MergeBase.subfolders
	Base       []Blob   `json:"base,omitempty"`      // the pages of MergeBase.values; the values are not stored
	Uncertain  [][]byte `json:"uncertain,omitempty"` // MergeBase.uncertain
	Replaced   []Blob   `json:"replaced,omitempty"`  // the pages of the former values of the keys that the release writes there
}

// LeftOut returns the subfolders that a release has left out, together with some more.
func (r Record) LeftOut(more Subfolders) Subfolders {
	return Outermost(append(DecodeSubfolders(r.Without), more...))
}

// EncodeSubfolders returns names for a record. They need not be text.
func EncodeSubfolders(names Subfolders) (encoded [][]byte) {
	for _, name := range names {
		encoded = append(encoded, []byte(name))
	}
	return encoded
}

// DecodeSubfolders returns the subfolders that a record names.
func DecodeSubfolders(encoded [][]byte) Subfolders {
	var names []string
	for _, name := range encoded {
		names = append(names, string(name))
	}
	return Outermost(names)
}

// ReadRecord returns a record and its modification revision, which are zero if it does not exist.
func (f Folder) ReadRecord(ctx context.Context, number int64) (r Record, revision int64, err error) {
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	found, err := f.Store.KV.Range(ctx, &pb.RangeRequest{Key: []byte(f.RecordKey(number))})
	if err != nil || len(found.Kvs) == 0 {
		return r, 0, err
	}
	err = Decode(found.Kvs[0], &r)
	return r, found.Kvs[0].ModRevision, err
}

// A Log is the records of a folder and its state, at one revision.
type Log struct {
	State
	Records map[int64]Record
}

// ReadLog returns all records and the state.
func (f Folder) ReadLog(ctx context.Context) (Log, error) { return f.readNewest(ctx, 0) }

// readNewest is ReadLog for a limited number of the newest records. The limit 0 selects all.
func (f Folder) readNewest(ctx context.Context, limit int64) (l Log, err error) {
	if err := CheckFolder(f.Prefix); err != nil {
		return l, err
	}
	ctx, cancel := context.WithTimeout(ctx, f.Timeout)
	defer cancel()
	records := txn.Prefix(f.Key(LogKeys))
	if limit > 0 {
		records.Limit, records.SortOrder = limit, pb.RangeRequest_DESCEND
	}
	results, revision, err := txn.Read(ctx, f.Store, txn.Range(txn.Prefix(f.Key(StateKeys))), txn.Range(records))
	if err != nil {
		return l, err
	}
	if l.State, err = stateOf(results[0].Kvs, revision); err != nil {
		return l, err
	}
	l.Records = map[int64]Record{}
	for _, pair := range results[1].Kvs {
		var r Record
		if err := Decode(pair, &r); err != nil {
			return l, err
		}
		hasPublisher := l.Rollout != nil && l.Rollout.Release == r.Number
		if r.Status == Running && !hasPublisher {
			r.Status, r.Reason = Interrupted, "its publisher stopped responding, so the candidate was withdrawn"
		}
		l.Records[r.Number] = r
	}
	return l, nil
}

// Numbers returns the numbers of the records, newest first.
func (l Log) Numbers() []int64 {
	numbers := slices.Sorted(maps.Keys(l.Records))
	slices.Reverse(numbers)
	return numbers
}

// Find returns a record, or an error with status 404.
func (l Log) Find(number int64) (Record, error) {
	r, ok := l.Records[number]
	if !ok {
		return r, kvstore.Errorf(http.StatusNotFound,
			"the folder has no release %d: it never existed, was deleted, or is older than the %d that are retained", number, Retained)
	}
	return r, nil
}
