package state

import (
	"testing"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
)

func TestOwnPassword_DoesNotOverwriteAConcurrentReset(t *testing.T) {
	m := newInitialMember(t, Format, Options{})
	administer := func(changes ...*commandpb.AuthChange) Principal {
		t.Helper()
		if f := m.do(Command{Kind: Auth, Request: &commandpb.AuthRequest{Changes: changes}}); f != nil {
			t.Fatal(f)
		}
		return Principal{User: "ann", Revision: uint64(m.View().Users().Revision())}
	}
	beforeReset := administer(
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: RootRole},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "ann"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE})
	afterReset := administer(&commandpb.AuthChange{Op: commandpb.AuthChange_CHANGE_PASSWORD, User: "ann", PasswordHash: "reset"})

	for _, tt := range []struct {
		by      Principal
		refusal *fault.Fault
		hash    string
	}{{beforeReset, fault.AuthOldRevision, "reset"}, {afterReset, nil, "own"}} {
		q := &commandpb.AuthChange{User: "root", PasswordHash: "own"} // the user in the request is ignored
		command, err := Command{Kind: OwnPassword, Principal: tt.by, Request: q}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		out, err := m.Apply([]Entry{{Index: m.View().Index + 1, Commands: [][]byte{command}}})
		if err != nil {
			t.Fatal(err)
		}
		if ann, _ := m.View().Users().User("ann"); out[0].Refusal != tt.refusal || ann.PasswordHash != tt.hash {
			t.Errorf("%+v: refusal %v, hash %q", tt.by, out[0].Refusal, ann.PasswordHash)
		}
	}
}
