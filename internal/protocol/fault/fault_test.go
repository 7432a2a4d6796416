package fault

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
)

// The table of etcd's client maps a text to the error that programs compare with.
func TestTexts_MatchEtcdClient(t *testing.T) {
	unknownToClients := map[*Fault]bool{
		Malformed:         true, // our own
		TreeRefused:       true,
		PathTooDeep:       true,
		TxnTooCostly:      true,
		TooManyRecords:    true,
		TooMuchMemory:     true,
		LargeRevisionGone: true,
		ResponseLost:      true,
		LeaseTooLarge:     true,
		TooManyQuotas:     true,
		LeaseQuota:        true,
		WatcherQuota:      true,
		RequestIDReused:   true,
		InvalidPosition:   true,
		AttemptTooOld:     true,
		ResponseGone:      true,
		UserSuspended:     true,
		RootSuspended:     true,
		UserWasDeleted:    true,
		MemberURLsClear:   true,
		MembersTooOld:     true,
		NotFollowing:      true,
		NotEmpty:          true,
		FollowConflict:    true,
		WitnessExists:     true,
		LastWithData:      true,
		OthersBehind:      true,
		Recovering:        true,
		HandedBack:        true,
		ReplicaPromotion:  true,
		ReplicaStale:      true,
		PasswordTooLong:   true,                                // the text of a library
		InvalidClientAPI:  true, TimeoutWaitAppliedIndex: true, // the table lacks them
		WatchCanceled: true, RequestCanceled: true, RequestDeadline: true, PermissionNotGiven: true,
		StreamSort: true, StreamRevisions: true, NotPrimary: true, NoPasswordUser: true,
		NoElectionLeader: true, NotElected: true, LeaderMissing: true, SessionExpired: true, DowngradeAction: true,
		UnchangedResponseGone: true,
	}
	// Their code on the wire is not the one in the client's table.
	wireCode := map[*Fault]bool{NotEnoughStarted: true, TooManyRequests: true}

	for _, f := range All {
		known, ok := rpctypes.Error(fmt.Errorf("%w", f)).(rpctypes.EtcdError)
		if ok == unknownToClients[f] {
			t.Errorf("%q: known to clients: %v", f.Text, ok)
			continue
		}
		if ok && !wireCode[f] && known.Code() != codes.Code(f.Code) {
			t.Errorf("%q: code %v, clients expect %v", f.Text, codes.Code(f.Code), known.Code())
		}
	}
}

func TestFaults_AreDistinct(t *testing.T) {
	seen := map[string]bool{}
	for _, f := range All {
		if seen[f.Text] {
			t.Errorf("%q: two rows", f.Text)
		}
		seen[f.Text] = true
	}
}

func TestOf_UnwrapsErrors(t *testing.T) {
	if got := Of(fmt.Errorf("step: %w", fmt.Errorf("deeper: %w", Compacted))); got != Compacted {
		t.Errorf("got %v", got)
	}
	if got := Of(fmt.Errorf("no refusal")); got != nil {
		t.Errorf("got %v", got)
	}
}
