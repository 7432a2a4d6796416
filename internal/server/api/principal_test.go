package api

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/config"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/memberinfo"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// recorder is a backend that records the principals of commands.
type recorder struct {
	*sequencer

	mu struct {
		sync.Mutex
		principals []string // as encoded
	}
}

func (r *recorder) record(command []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.principals = append(r.mu.principals, string(command[1:3])) // behind the kind
}

func (r *recorder) Propose(ctx context.Context, command []byte) (state.Outcome, error) {
	r.record(command)
	return r.sequencer.Propose(ctx, command)
}

func (r *recorder) ProposeAll(b *memberinfo.Batch) {
	for _, command := range b.Messages() {
		r.record(command)
	}
	r.sequencer.ProposeAll(b)
}

func (r *recorder) Configure(ctx context.Context, command []byte, _ memberinfo.Change) (state.Outcome, error) {
	return r.Propose(ctx, command)
}

// TestPrincipal_OfClientsAndMembers checks the principals of all ways to propose. Those
// of clients are encoded as they were before there were any.
func TestPrincipal_OfClientsAndMembers(t *testing.T) {
	backend := &recorder{sequencer: newSequencer(t)}
	a := New(Options{Requests: requests(func(r *config.Requests) { r.QuotaBackendBytes = 1 << 20 })}, backend)
	conn := serve(t, a)
	handler, _, err := a.HTTP(conn)
	if err != nil {
		t.Fatal(err)
	}
	request := func(method, path, contentType, body string) error {
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.Header.Set("Content-Type", contentType)
		handler.ServeHTTP(httptest.NewRecorder(), r)
		return nil
	}
	kv, ctx := pb.NewKVClient(conn), t.Context()
	const client, cluster = "\x00\x00", "\x01\x00"
	for _, c := range []struct {
		name string
		call func() error
		want string
	}{
		{"batch", func() error { _, err := kv.Put(ctx, put("a", "1")); return err }, client},
		{"single", func() error { _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), IgnoreValue: true}); return err }, client},
		{"message", func() error {
			_, err := pb.NewLeaseClient(conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 9})
			return err
		}, client},
		{"JSON", func() error { return request("POST", "/v3/kv/put", "application/json", `{"key":"YQ=="}`) }, client},
		{"v2", func() error { return request("PUT", "/v2/keys/a", "application/x-www-form-urlencoded", "value=1") }, client},
		{"member", func() error { _, err := a.Members().Add(ctx, "", []string{"http://127.0.0.1:3"}); return err }, cluster},
		{"alarm", func() error {
			backend.set(func(s *sequencer) { s.mu.size = 1 << 20 })
			if _, err := kv.Put(ctx, put("a", "1")); err == nil {
				t.Error("a put on a full disk")
			}
			return nil
		}, cluster},
	} {
		backend.mu.principals = nil
		if err := c.call(); err != nil {
			t.Errorf("%s: %v", c.name, err)
		}
		if got := backend.mu.principals; !slices.Equal(got, []string{c.want}) {
			t.Errorf("%s: principals %q, want %q", c.name, got, c.want)
		}
	}
}

// late is a backend that has not yet applied what is committed.
type late struct {
	*sequencer
	committed [][]byte
}

func (l *late) Barrier(ctx context.Context) error {
	for _, command := range l.committed {
		if out, err := l.Propose(ctx, command); err != nil || out.Refusal != nil {
			return fmt.Errorf("apply what is committed: %v, %v", out.Refusal, err)
		}
	}
	l.committed = nil
	return l.sequencer.Barrier(ctx)
}

// The rights to change members are checked only before the proposal. So a member that does not know yet that
// authentication is enabled, or that a user has lost its role, must find out first.
func TestPrincipal_MembersAreChangedAsOfAnUpToDateView(t *testing.T) {
	auth := func(changes ...*commandpb.AuthChange) []byte {
		command, err := state.Command{Kind: state.Auth, Principal: state.Cluster, Request: &commandpb.AuthRequest{Changes: changes}}.Append(nil)
		if err != nil {
			t.Fatal(err)
		}
		return command
	}
	enable := auth(
		&commandpb.AuthChange{Op: commandpb.AuthChange_ADD_USER, User: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_GRANT_ROLE, User: "root", Role: "root"},
		&commandpb.AuthChange{Op: commandpb.AuthChange_ENABLE},
	)
	l := &late{sequencer: newSequencer(t)}
	cluster := pb.NewClusterClient(serve(t, New(Options{Requests: requests(func(r *config.Requests) { r.QuotaBackendBytes = 1 << 20 })}, l)))
	ctx := t.Context()
	for name, change := range map[string]func() error{
		"add": func() error {
			_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://127.0.0.1:3"}})
			return err
		},
		"update": func() error {
			_, err := cluster.MemberUpdate(ctx, &pb.MemberUpdateRequest{ID: uint64(l.View().Members()[0].ID), PeerURLs: []string{"http://127.0.0.1:4"}})
			return err
		},
	} {
		l.committed = [][]byte{enable}
		before := l.View().MemberMessages()
		if err := change(); status.Convert(err).Message() != fault.UserEmpty.Text {
			t.Errorf("%s: %v, want %v", name, err, fault.UserEmpty)
		}
		if after := l.View().MemberMessages(); !slices.EqualFunc(before, after, func(a, b *pb.Member) bool { return proto.Equal(a, b) }) {
			t.Errorf("%s: the members are %v", name, after)
		}
		if out, err := l.Propose(ctx, auth(&commandpb.AuthChange{Op: commandpb.AuthChange_DISABLE}, &commandpb.AuthChange{Op: commandpb.AuthChange_DELETE_USER, User: "root"})); err != nil || out.Refusal != nil {
			t.Fatal(out.Refusal, err)
		}
	}
}
