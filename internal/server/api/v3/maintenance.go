package v3

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/coreos/go-semver/semver"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

type maintenance struct {
	pb.UnimplementedMaintenanceServer
	*server
}

// Status reports on this member without calling others, so that it always answers.
func (s maintenance) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	view := s.backend.View()
	now := s.backend.Status()
	total, used := s.backend.Size()
	resp := &pb.StatusResponse{
		Header:           s.header(view.Revision),
		Version:          s.options.Version,
		StorageVersion:   s.clusterVersion(view),
		DbSize:           total,
		DbSizeInUse:      used,
		DbSizeQuota:      max(0, s.gate.Requests().Quota()),
		Leader:           uint64(now.Leader),
		RaftIndex:        uint64(now.Committed),
		RaftTerm:         uint64(now.Term),
		RaftAppliedIndex: uint64(now.Applied),
		IsLearner:        now.Learner,
		DowngradeInfo:    &pb.DowngradeInfo{Enabled: view.Downgrade != "", TargetVersion: view.Downgrade},
	}
	lineage.AddToStatus(resp, view.Lineage)
	if now.Leader == 0 {
		resp.Errors = append(resp.Errors, fault.NoLeader.Text)
	}
	if now.Stale {
		resp.Errors = append(resp.Errors, fault.ReplicaStale.Text)
	}
	for _, a := range view.Alarms(pb.AlarmType_NONE) {
		resp.Errors = append(resp.Errors, describeAlarm(a))
	}
	return resp, nil
}

// describeAlarm writes an alarm as protobuf's text form, which operators grep.
func describeAlarm(a *pb.AlarmMember) string {
	var parts []string
	if a.MemberID != 0 {
		parts = append(parts, fmt.Sprintf("memberID:%d", a.MemberID))
	}
	if a.Alarm != pb.AlarmType_NONE {
		parts = append(parts, "alarm:"+a.Alarm.String())
	}
	return strings.Join(parts, " ")
}

func (s maintenance) Alarm(ctx context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	switch r.Action {
	case pb.AlarmRequest_GET:
		view, err := s.gate.Reads.View(ctx, true)
		if err != nil {
			return nil, err
		}
		return &pb.AlarmResponse{Header: s.header(view.Revision), Alarms: view.Alarms(r.Alarm)}, nil
	case pb.AlarmRequest_ACTIVATE:
		// CORRUPT for member 0 stops all writes. Besides the leader, a cluster that follows
		// this one raises it, before it takes over.
		if err := s.backend.View().CheckAlarm(r); err != nil {
			return nil, err
		}
		return propose[*pb.AlarmResponse](ctx, s.server, state.Alarm, r)
	case pb.AlarmRequest_DEACTIVATE:
		return propose[*pb.AlarmResponse](ctx, s.server, state.Alarm, r)
	}
	return nil, status.Errorf(codes.InvalidArgument, "kvorum: alarm action %d is unknown", r.Action)
}

// Hash returns the hash of the keys and their history. The checksum of the state would be cheaper,
// but it also changes with entries that change no keys, such as those of an election.
func (s maintenance) Hash(ctx context.Context, _ *pb.HashRequest) (*pb.HashResponse, error) {
	resp, err := s.HashKV(ctx, &pb.HashKVRequest{})
	if err != nil {
		return nil, err
	}
	return &pb.HashResponse{Header: resp.Header, Hash: resp.Hash}, nil
}

func (s maintenance) HashKV(ctx context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	view := s.backend.View()
	done, err := s.gate.Reads.StartRead(ctx, view.Large(&pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}))
	if err != nil {
		return nil, err
	}
	defer done()
	resp, err := view.HashKV(r.Revision)
	if err != nil {
		return nil, err
	}
	s.fill(resp.Header)
	return resp, nil
}

// Defragment responds without a header, as etcd does.
func (s maintenance) Defragment(ctx context.Context, _ *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	if err := s.backend.Defragment(ctx); err != nil {
		return nil, err
	}
	return &pb.DefragmentResponse{}, nil
}

// MoveLeader responds without a header, as Defragment does.
func (s maintenance) MoveLeader(ctx context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	now := s.backend.Status()
	if now.Leader != now.Member {
		return nil, fault.NotLeader
	}
	if err := s.backend.MoveLeader(ctx, state.MemberID(r.TargetID)); err != nil {
		return nil, err
	}
	return &pb.MoveLeaderResponse{}, nil
}

func (s maintenance) clusterVersion(v *state.View) string {
	return cmp.Or(v.Downgrade, s.options.ClusterVersion)
}

// Downgrade lowers the version of etcd's API that clients see by one, or ends that. In etcd it
// also prepares the files of the members for the older version. Here there is nothing to
// prepare: snapshots have a format that etcd reads from 3.4 on.
func (s maintenance) Downgrade(ctx context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	view, err := s.gate.Reads.View(ctx, true)
	if err != nil {
		return nil, err
	}
	current, err := semver.NewVersion(s.clusterVersion(view))
	if err != nil {
		return nil, fault.DowngradeNoVersion
	}
	resp := &pb.DowngradeResponse{Header: s.header(view.Revision)}
	switch r.Action {
	case pb.DowngradeRequest_VALIDATE:
		_, err = downgradeTarget(r.Version, current, view)
	case pb.DowngradeRequest_ENABLE:
		var target string
		if target, err = downgradeTarget(r.Version, current, view); err == nil {
			resp, err = propose[*pb.DowngradeResponse](ctx, s.server, state.Downgrade, &pb.DowngradeRequest{Action: r.Action, Version: target})
		}
	case pb.DowngradeRequest_CANCEL:
		resp, err = propose[*pb.DowngradeResponse](ctx, s.server, state.Downgrade, &pb.DowngradeRequest{Action: r.Action})
	default:
		err = fault.DowngradeAction
	}
	if err != nil {
		return nil, err
	}
	resp.Version = fmt.Sprintf("%d.%d", current.Major, current.Minor) // before the change, as in etcd
	return resp, nil
}

// downgradeTarget returns a valid target in the form of a cluster version: 3.6 or 3.6.1 is 3.6.0.
func downgradeTarget(text string, current *semver.Version, view *state.View) (string, error) {
	target, err := semver.NewVersion(text)
	if err != nil {
		target, err = semver.NewVersion(text + ".0")
	}
	switch {
	case err != nil:
		return "", fault.DowngradeFormat
	case target.Major != current.Major || target.Minor != current.Minor-1:
		return "", fault.DowngradeTarget
	case view.Downgrade != "":
		return "", fault.DowngradeInProgress
	}
	return fmt.Sprintf("%d.%d.0", target.Major, target.Minor), nil
}
