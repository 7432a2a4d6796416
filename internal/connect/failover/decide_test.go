package failover

import (
	"io"
	"testing"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	_ "github.com/kvorum/kvorum/internal/protocol/lockpb"
)

func TestDecide(t *testing.T) {
	// The columns are the endings: answered, rejected, abandoned, broken and undecided.
	for _, row := range []struct {
		facts facts
		want  [5]action
	}{
		{facts{repeatable: true, hasNext: true}, [5]action{report, move, move, move, report}},
		{facts{repeatable: true}, [5]action{report, report, move, report, report}},
		{facts{repeatable: true, hasNext: true, canceled: true}, [5]action{report, report, report, report, report}},
		{facts{repeatable: true, hasNext: true, insists: true}, [5]action{retry, move, move, move, retry}},
		{facts{insists: true}, [5]action{report, report, report, report, report}},
		{facts{recorded: true, insists: true}, [5]action{report, report, repeatWithID, repeatWithID, repeatWithID}},
		{facts{hasNext: true}, [5]action{report, move, report, report, report}},
		{facts{}, [5]action{report, report, report, report, report}},
		{facts{hasNext: true, canceled: true}, [5]action{report, report, report, report, report}},
		{facts{recorded: true, hasNext: true}, [5]action{report, move, repeatWithID, repeatWithID, repeatWithID}},
		{facts{recorded: true}, [5]action{report, report, repeatWithID, repeatWithID, repeatWithID}},
		{facts{recorded: true, hasNext: true, canceled: true}, [5]action{report, report, repeatWithID, repeatWithID, repeatWithID}},
	} {
		for column, want := range row.want {
			row.facts.ending = ending(column)
			if got := decide(row.facts); got != want {
				t.Errorf("%+v: action %d, want %d", row.facts, got, want)
			}
		}
	}
}

func TestEndingOf(t *testing.T) {
	for err, want := range map[error]ending{
		nil:                           answered,
		io.EOF:                        answered,
		rpctypes.ErrGRPCCompacted:     answered,
		rpctypes.ErrGRPCNoLeader:      answered,
		statusOf(fault.AttemptTooOld): answered,
		statusOf(fault.HandedBack):    rejected,
		ErrLearner:                    rejected,
		ErrAbandoned:                  abandoned,
		rpctypes.ErrGRPCStopped:       broken,
		rpctypes.ErrGRPCTimeout:       undecided,
		rpctypes.ErrGRPCLeaderChanged: undecided,
		status.Error(codes.Internal, "grpc: failed to unmarshal"):                                       answered,
		status.Error(codes.Internal, "stream terminated by RST_STREAM with error code: INTERNAL_ERROR"): broken,
		status.Error(codes.Canceled, "stream terminated by RST_STREAM with error code: CANCEL"):         broken,
		status.Error(codes.Unavailable, "error reading from server: EOF"):                               broken,
	} {
		if got := endingOf(err); got != want {
			t.Errorf("%v: ending %d, want %d", err, got, want)
		}
	}
}

func TestRules_CoverEveryMethod(t *testing.T) {
	methods := 0
	for _, name := range []protoreflect.FullName{"etcdserverpb", "v3lockpb", "v3electionpb", "grpc.health.v1", "kvorum.heartbeat", "kvorum.queue"} {
		protoregistry.GlobalFiles.RangeFilesByPackage(name, func(file protoreflect.FileDescriptor) bool {
			for i := range file.Services().Len() {
				service := file.Services().Get(i)
				for j := range service.Methods().Len() {
					methods++
					checkRule(t, "/"+string(service.FullName())+"/", service.Methods().Get(j))
				}
			}
			return true
		})
	}
	if methods != len(rules) {
		t.Errorf("%d rules for %d methods", len(rules), methods)
	}
}

func checkRule(t *testing.T, prefix string, m protoreflect.MethodDescriptor) {
	rule, stated := rules[prefix+string(m.Name())]
	fits := rule == commits || rule == repeats || rule == takesID || rule == claims
	if m.IsStreamingClient() {
		fits = rule == resumes || rule == renews
	} else if m.IsStreamingServer() {
		fits = rule == restarts || rule == restartsList
	}
	if !stated {
		t.Errorf("%s has no rule", m.FullName())
	} else if !fits && rule != stays {
		t.Errorf("%s has a rule for another kind of call", m.FullName())
	}
}
