package state

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"math"
	"reflect"
	"slices"
	"strconv"
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
)

// declaredKinds returns the names of the constants of type Kind in the source.
func declaredKinds(t *testing.T) map[Kind]string {
	file, err := parser.ParseFile(token.NewFileSet(), "command.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	names := map[Kind]string{}
	elsewhere := map[string]string{
		"queueplan.EnqueueKind": fmt.Sprint(enqueueKind), "queueplan.ClaimKind": fmt.Sprint(claimKind),
		"queueplan.AddKind": fmt.Sprint(addKind), "queueplan.AdvanceKind": fmt.Sprint(advanceKind),
	}
	for node := range ast.Preorder(file) {
		spec, ok := node.(*ast.ValueSpec)
		if !ok {
			continue
		}
		if typ, ok := spec.Type.(*ast.Ident); !ok || typ.Name != "Kind" {
			continue
		}
		value := types.ExprString(spec.Values[0])
		number, err := strconv.ParseUint(cmp.Or(elsewhere[value], value), 10, 8)
		if err != nil || names[Kind(number)] != "" {
			t.Fatalf("%s needs a number of its own: %v", spec.Names[0], err)
		}
		names[Kind(number)] = spec.Names[0].Name
	}
	return names
}

func TestKinds_EachRowStatesEachDecision(t *testing.T) {
	names := declaredKinds(t)
	delete(names, Trace)
	delete(names, kindTerm)
	delete(names, kindID)
	for kind, r := range kinds {
		name, row := names[Kind(kind)], reflect.ValueOf(r)
		if name == "" {
			if !row.IsZero() {
				t.Errorf("row %d has no constant in command.go", kind)
			}
			continue
		}
		for i := range row.NumField() {
			if row.Field(i).IsZero() {
				t.Errorf("the row of %s in kinds does not state %q", name, row.Type().Field(i).Name)
			}
		}
		if r.format > Format {
			t.Errorf("%s has the format %d, which this version does not support", name, r.format)
		}
	}
}

// Members of earlier releases apply the same log, so these decisions must never change.
func TestKinds_KeepTheReleasedRules(t *testing.T) {
	formats := map[Kind]uint32{17: 3, 18: 4, 19: 5, 20: 5, 21: 7, 22: 8, 23: 8, 24: 9, 25: 9, 26: 10, 27: 10, 28: 11, 29: 11, 30: 12, 31: 12} // all others: 1
	var (
		byWitness   = []Kind{Publish, MemberAdd, MemberRemove, MemberUpdate, MemberPromote, WitnessAdd, RaiseFormat, SetHistory, ReplicaAdd}
		notReadOnly = []Kind{Put, DeleteRange, Txn, Compact, Tree, LeaseGrant, LeaseRevoke, LeaseExpire, LeaseCheckpoint, Administer, OwnPassword,
			enqueueKind, claimKind, addKind, advanceKind}

		forAnyone     = []Kind{Put, DeleteRange, Txn, LeaseRevoke, Tree, Alarm, enqueueKind, claimKind, addKind, advanceKind}
		forUsers      = append(slices.Clone(forAnyone), LeaseGrant, OwnPassword)
		forMaintainer = append(slices.Clone(forUsers), Compact)
		forRoot       = append(slices.Clone(forMaintainer),
			MemberAdd, ReplicaAdd, MemberRemove, MemberUpdate, MemberPromote, WitnessAdd, Auth, Downgrade, Administer)
	)
	principals := []struct {
		name   string
		access Access
		kinds  []Kind
	}{
		{"no user", Access{restricted: true, refusal: fault.UserEmpty}, forAnyone},
		{"a user", Access{restricted: true, rights: &auth.Rights{}}, forUsers},
		{"a maintainer", Access{restricted: true, rights: &auth.Rights{Maintain: true}}, forMaintainer},
		{"root", Access{restricted: true, rights: &auth.Rights{Root: true}}, forRoot},
	}
	source := &Follow{Source: "http://source"}
	source.setRefusals()
	follower := &batch{next: &View{Format: Format, follow: source}}

	for kind := Put; kind <= advanceKind; kind++ {
		r := kinds[kind]
		if want := max(1, formats[kind]); r.format != want {
			t.Errorf("kind %d has the format %d, want %d", kind, r.format, want)
		}
		if applies := r.witness == witnessApplies; applies != slices.Contains(byWitness, kind) {
			t.Errorf("kind %d: a witness applies it: %v", kind, applies)
		}
		for _, by := range []Principal{{}, Cluster} {
			want := slices.Contains(notReadOnly, kind) || kind == Auth && by != Cluster
			if refused := follower.checkReadOnly(r.readOnly, by) != nil; refused != want {
				t.Errorf("kind %d by %v: a follower refuses it: %v", kind, by, refused)
			}
		}
		for _, p := range principals {
			if err := r.access(p.access); (err == nil) != slices.Contains(p.kinds, kind) {
				t.Errorf("kind %d by %s: %v", kind, p.name, err)
			}
		}
	}
}

func TestCommand_HeaderBytesIsExact(t *testing.T) {
	for _, c := range []Command{
		{Kind: Put},
		{Kind: Put, ID: RequestID{key: 1}},
		{Kind: Put, Principal: Principal{User: string(make([]byte, 200)), Revision: math.MaxUint64}},
		{Kind: LeaseExpire, Principal: Cluster, Term: 300},
	} {
		c.Encoded = []byte{}
		if encoded, err := c.Append(nil); err != nil || len(encoded) != c.HeaderBytes() {
			t.Errorf("%+v: %d bytes, HeaderBytes returns %d: %v", c, len(encoded), c.HeaderBytes(), err)
		}
	}
}
