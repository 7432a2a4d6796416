package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// A Publish may describe the run of its member, in a field that etcd's Member does not have. This works in every
// format, because a cluster's first Publish may precede the raises of the format. Old versions ignored the field,
// so the rows that it changes are not part of the checksum, and no outcome depends on them. A member may lack a run or
// have an outdated one, but every run that it has did take part in the cluster.

// Run is one start of a member.
type Run struct {
	Member      MemberID
	Incarnation uint64 // counts the starts of the data directory
	Token       uint64 // random; distinguishes the runs of two copies of a data directory
	HoldsFormat bool   // the member has --hold-format
}

const (
	// runField contains: history ID 16 | origin 1 | run. Later versions may append to it.
	runField = 1001

	// A run is encoded as: member 8 | incarnation 8 | token 8 | 1 if it holds the format, else 0.
	runBytes = 3*8 + 1
)

// runsKey is the row that contains the latest run of each member, in the order of their IDs.
var runsKey = []byte{table.Meta, 'r'}

func (r Run) append(dst []byte) []byte {
	for _, x := range []uint64{uint64(r.Member), r.Incarnation, r.Token} {
		dst = binary.BigEndian.AppendUint64(dst, x)
	}
	return appendFlag(dst, r.HoldsFormat)
}

func parseRun(b []byte) Run {
	u := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return Run{MemberID(u(0)), u(1), u(2), b[runBytes-1]&1 != 0}
}

func parseRuns(b []byte) (runs []Run, err error) {
	if len(b)%runBytes != 0 {
		return nil, errors.New("state: damaged runs of the members")
	}
	for row := range slices.Chunk(b, runBytes) {
		runs = append(runs, parseRun(row))
	}
	return runs, nil
}

// DescribeRun adds a run to the request of a Publish. If that is the first Publish of the cluster, the cluster
// gets the ID of history, which must be random, and its origin.
func DescribeRun(q *pb.Member, run Run, history lineage.Lineage) {
	field := protowire.AppendTag(nil, runField, protowire.BytesType)
	q.ProtoReflect().SetUnknown(protowire.AppendBytes(field, run.append(append(history.ID[:], byte(history.Origin)))))
}

// describedRun is the inverse of DescribeRun.
func describedRun(q *pb.Member) (run Run, history lineage.Lineage, ok bool) {
	const idBytes = len(history.ID)
	b := q.ProtoReflect().GetUnknown()
	number, kind, n := protowire.ConsumeTag(b)
	if n < 0 || number != runField || kind != protowire.BytesType {
		return run, history, false
	}
	if b, _ = protowire.ConsumeBytes(b[n:]); len(b) < idBytes+1+runBytes {
		return run, history, false
	}
	run = parseRun(b[idBytes+1:])
	return run, lineage.Lineage{ID: lineage.ID(b), Origin: lineage.Origin(b[idBytes])}, run.Member == MemberID(q.ID) &&
		q.Name != ""
}

// Runs returns the latest known run of each member, and of each removed member that still holds the format. The
// caller must not change them.
func (v *View) Runs() []Run { return v.runs }

// Run returns the latest known run of a member, or the zero value.
func (v *View) Run(id MemberID) Run {
	if i := slices.IndexFunc(v.runs, func(r Run) bool { return r.Member == id }); i >= 0 {
		return v.runs[i]
	}
	return Run{}
}

// recordRun applies what DescribeRun has added to a Publish. It comes before the member gets its name.
func (b *batch) recordRun(q *pb.Member) {
	run, history, ok := describedRun(q)
	if !ok {
		return
	}
	b.proposeHistory(history)
	if last := b.next.Run(run.Member); run.Incarnation <= last.Incarnation && run.Token != last.Token {
		return // delayed, or from a copy
	}

	// The hold of a removed member lasts until another member takes it over.
	runs := slices.DeleteFunc(slices.Clone(b.next.runs), func(r Run) bool {
		obsolete := b.next.Removed(r.Member) && (!r.HoldsFormat || run.HoldsFormat)
		return r.Member == run.Member || obsolete
	})
	runs = append(runs, run)
	slices.SortFunc(runs, func(a, b Run) int { return cmp.Compare(a.Member, b.Member) })
	var row []byte
	for _, r := range runs {
		row = r.append(row)
	}
	b.next.runs = runs
	b.rows.batch.Set(runsKey, row)
}
