package failover

import (
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/kvorum/kvorum/internal/protocol/heartbeatpb"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
)

// A rule says what happens to a gRPC call whose member fails.
type rule int

const (
	// stays is for a call that must not be executed twice, or that concerns its member. It moves only if that member
	// has rejected it. Unknown methods have this rule too.
	stays rule = iota

	// commits is like stays, for a change of keys or users in a single step. The source of a cutover rejects it without effect, so
	// it waits for the redirection; see cutover.go.
	commits

	// repeats is for a unary call that changes nothing. It is sent again.
	repeats

	// takesID is for a write that a cluster executes once for each ID; see docs/decisions/0030-request-ids.md. It is
	// sent again where that holds.
	takesID

	// claims is for a unary call of a worker, which may wait, and does no harm if it is executed twice. It is sent again like an HTTP
	// request, and then has extension.RepetitionHeader. It also waits for the redirection of a cutover.
	claims

	// resumes is for a stream that its caller opens again. It ends with ErrAbandoned.
	resumes

	// renews is like resumes, but a working member responds to each request of the stream at once.
	renews

	// restarts is for a stream of responses to one request that changes nothing. It is sent again until its first
	// response, and afterwards ends with ErrAbandoned.
	restarts

	// restartsList is like restarts, but a member needs no leader to finish the list. So after its first response, the
	// stream ends only if its member is silent.
	restartsList
)

// rules has all methods of the services that kvorum serves. Those of locks and elections are spelled out, so that
// programs do not link their packages.
var rules = map[string]rule{
	pb.KV_Range_FullMethodName:       repeats,
	pb.KV_RangeStream_FullMethodName: restartsList,
	pb.KV_Put_FullMethodName:         takesID,
	pb.KV_DeleteRange_FullMethodName: takesID,
	pb.KV_Txn_FullMethodName:         takesID, // but see ruleOf
	pb.KV_Compact_FullMethodName:     commits,

	pb.Watch_Watch_FullMethodName: resumes,

	pb.Lease_LeaseGrant_FullMethodName:      takesID,
	pb.Lease_LeaseRevoke_FullMethodName:     takesID,
	pb.Lease_LeaseKeepAlive_FullMethodName:  renews,
	pb.Lease_LeaseTimeToLive_FullMethodName: repeats,
	pb.Lease_LeaseLeases_FullMethodName:     repeats,

	pb.Cluster_MemberList_FullMethodName:    repeats,
	pb.Cluster_MemberAdd_FullMethodName:     stays,
	pb.Cluster_MemberRemove_FullMethodName:  stays,
	pb.Cluster_MemberUpdate_FullMethodName:  stays,
	pb.Cluster_MemberPromote_FullMethodName: stays,

	pb.Maintenance_Status_FullMethodName:     repeats,
	pb.Maintenance_HashKV_FullMethodName:     repeats,
	pb.Maintenance_Hash_FullMethodName:       stays,
	pb.Maintenance_Alarm_FullMethodName:      stays,
	pb.Maintenance_Defragment_FullMethodName: stays,
	pb.Maintenance_Snapshot_FullMethodName:   stays, // a member without a quorum must be able to finish it
	pb.Maintenance_MoveLeader_FullMethodName: stays,
	pb.Maintenance_Downgrade_FullMethodName:  stays,

	pb.Auth_Authenticate_FullMethodName:         repeats,
	pb.Auth_AuthStatus_FullMethodName:           repeats,
	pb.Auth_UserGet_FullMethodName:              repeats,
	pb.Auth_UserList_FullMethodName:             repeats,
	pb.Auth_RoleGet_FullMethodName:              repeats,
	pb.Auth_RoleList_FullMethodName:             repeats,
	pb.Auth_AuthEnable_FullMethodName:           commits,
	pb.Auth_AuthDisable_FullMethodName:          commits,
	pb.Auth_UserAdd_FullMethodName:              commits,
	pb.Auth_UserDelete_FullMethodName:           commits,
	pb.Auth_UserChangePassword_FullMethodName:   commits,
	pb.Auth_UserGrantRole_FullMethodName:        commits,
	pb.Auth_UserRevokeRole_FullMethodName:       commits,
	pb.Auth_RoleAdd_FullMethodName:              commits,
	pb.Auth_RoleDelete_FullMethodName:           commits,
	pb.Auth_RoleGrantPermission_FullMethodName:  commits,
	pb.Auth_RoleRevokePermission_FullMethodName: commits,

	"/v3lockpb.Lock/Lock":   stays,
	"/v3lockpb.Lock/Unlock": commits,

	"/v3electionpb.Election/Leader":   repeats,
	"/v3electionpb.Election/Observe":  restarts,
	"/v3electionpb.Election/Campaign": stays,
	"/v3electionpb.Election/Proclaim": commits,
	"/v3electionpb.Election/Resign":   commits,

	heartbeatpb.Heartbeats_Send_FullMethodName: repeats,
	heartbeatpb.Turns_Take_FullMethodName:      restarts,

	queuepb.Queues_Enqueue_FullMethodName: takesID,
	queuepb.Queues_Claim_FullMethodName:   takesID,
	queuepb.Queues_Take_FullMethodName:    claims,
	queuepb.Queues_Renew_FullMethodName:   claims,
	queuepb.Queues_Release_FullMethodName: claims,

	healthpb.Health_Check_FullMethodName: repeats,
	healthpb.Health_List_FullMethodName:  repeats,
	healthpb.Health_Watch_FullMethodName: restarts,
}

// ruleOf returns the rule of a call. A transaction that only reads counts as a read.
func ruleOf(method string, request any) rule {
	mayWrite := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil }
	txn, ok := request.(*pb.TxnRequest)
	if ok && !slices.ContainsFunc(txn.Success, mayWrite) && !slices.ContainsFunc(txn.Failure, mayWrite) {
		return repeats
	}
	return rules[method]
}

// changesNothing reports whether a request is a transaction that only reads, at any depth. Members execute a nested one like a
// write, so ruleOf does not count it as a read.
func changesNothing(request any) bool {
	mayWrite := func(op *pb.RequestOp) bool { return op.GetRequestRange() == nil && !changesNothing(op.GetRequestTxn()) }
	txn, _ := request.(*pb.TxnRequest)
	return txn != nil && !slices.ContainsFunc(txn.Success, mayWrite) && !slices.ContainsFunc(txn.Failure, mayWrite)
}

func listsAlarms(request any) bool {
	r, ok := request.(*pb.AlarmRequest)
	return ok && r.Action == pb.AlarmRequest_GET
}
