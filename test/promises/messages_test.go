//go:build process

package promises

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/internal/program"
	"github.com/kvorum/kvorum/test/wait"
)

// TestMessages sends the messages that the clients and proxies of 0.9.0 add to etcd's API. They are written as bytes, so that a
// change of a .proto file cannot change them. That release must pass too.
func TestMessages(t *testing.T) {
	testenv.Full(t)
	for name, binary := range map[string]string{"0.9.0": program.Build(t, program.CommitOf("0.9.0")), "current": program.Current(t)} {
		t.Run(name, func(t *testing.T) {
			server := process.Start(t, process.Options{Binary: binary})
			server.AwaitFormat(t)
			w := wire{t, server.Dial(t)}
			w.grantsWithATransaction()
			w.renewsAndAdmits()
			w.ordersJobs(server)
			w.reportsLeaderAndAncestor(process.Start(t, process.Options{Binary: binary, Flags: []string{"--follow=" + server.ClientURL()}}))
		})
	}
}

// A wire sends encoded messages.
type wire struct {
	t    *testing.T
	conn *grpc.ClientConn
}

// A message is an encoded protocol buffer.
type message string

// field returns the first value of a field: its bytes, or the bytes of its varint.
func (m message) field(number protowire.Number) message {
	for b := []byte(m); len(b) > 0; {
		got, kind, n := protowire.ConsumeField(b)
		if n < 0 {
			break
		}
		if value := b[protowire.SizeTag(got):n]; got == number {
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			return message(value)
		}
		b = b[n:]
	}
	return ""
}

// opaque returns a message type without fields, which therefore keeps any bytes as they are.
func opaque(m message) *emptypb.Empty {
	e := new(emptypb.Empty)
	e.ProtoReflect().SetUnknown([]byte(m))
	return e
}

func (w wire) try(ctx context.Context, method string, request message) (_ message, trailer metadata.MD, _ error) {
	response := opaque("")
	err := w.conn.Invoke(ctx, method, opaque(request), response, grpc.Trailer(&trailer))
	return message(response.ProtoReflect().GetUnknown()), trailer, err
}

func (w wire) call(method string, request message, headers ...string) message {
	w.t.Helper()
	response, _, err := w.try(metadata.AppendToOutgoingContext(w.t.Context(), headers...), method, request)
	must(w.t, err)
	return response
}

func (w wire) want(what string, got, want message) {
	w.t.Helper()
	if got != want {
		w.t.Errorf("%s is %q, want %q", what, got, want)
	}
}

// grantsWithATransaction puts the key k with the new lease 7 (commit 2e63643e).
func (w wire) grantsWithATransaction() {
	r := w.call("/etcdserverpb.KV/Txn", "\x12\x07\x12\x05\x0a\x01k\x18\x07", "kvorum-grant", "100")
	w.want("the granted TTL", r.field(1000), "\x64")
}

// renewsAndAdmits sends a heartbeat for that lease and for the unknown lease 8 (c724a620), and takes a turn (6df36970).
func (w wire) renewsAndAdmits() {
	r := w.call("/kvorum.heartbeat.Heartbeats/Send", "\x0a\x03\x0a\x01\x07"+"\x0a\x03\x0a\x01\x08")
	w.want("the list of intact holdings", r.field(2), "\x01\x00")
	if r.field(9) == "" {
		w.t.Errorf("the response %q has no interval", r)
	}

	ctx, endTurn := context.WithCancel(w.t.Context())
	defer endTurn()
	turn, err := w.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, "/kvorum.heartbeat.Turns/Take")
	must(w.t, err)
	must(w.t, turn.SendMsg(opaque("")))
	must(w.t, turn.CloseSend())
	var granted message
	for granted.field(1) != "\x01" {
		response := opaque("")
		must(w.t, turn.RecvMsg(response))
		granted = message(response.ProtoReflect().GetUnknown())
	}
	w.want("the history ID of the turn", granted.field(2), r.field(4))
}

// ordersJobs adds jobs to the queue q, and claims one (c724a620). The last response reports a quota (95cd41dd).
func (w wire) ordersJobs(server *process.Server) {
	const put = "/kvorum.queue.Queues/Put"
	job := func(key message) message { // with the body "hi", 5 attempts, a length of 100, a key that lasts ten minutes, and a digest
		return "\x12\x01q\x1a\x12\x0a\x02hi\x18\x05\x20\x64\x2a\x01" + key + "\x30\x80\xe0\xa5\x96\xbb\x11" +
			"\x22\x20" + message(strings.Repeat(string(key), 32))
	}
	w.want("the response to a job", w.call(put, job("a")), "\x08\x01")
	w.want("the response to its duplicate", w.call(put, job("a")), "\x08\x01\x10\x01")

	claim := w.call("/kvorum.queue.Queues/Claim", "\x12\x01q\x1a\x0a\x08\x80\xe0\xa5\x96\xbb\x11\x12\x01w").field(1) // for ten minutes
	w.want("the body of the claim", claim.field(4), "hi")
	if claim.field(1) == "" || !strings.Contains(string(claim.field(2)), `"w"`) || claim.field(3) == "" {
		w.t.Errorf("the claim %q lacks its receipt, its worker or the earlier job", claim)
	}

	setQuota := exec.Command(program.Current(w.t), "quota", "set", "--queue=q", "--keys=100", "--endpoints="+server.ClientAddr, "--command-timeout=1m")
	must(w.t, setQuota.Run())
	w.want("the response under a quota", w.call(put, job("b")), "\x08\x02\x20\x01")
}

// reportsLeaderAndAncestor reads the trailers of health checks: that of a leader (854ded85), and the lineage of a promoted
// standby, whose first ancestor is its source at revision 0 (36d783df).
func (w wire) reportsLeaderAndAncestor(standby *process.Server) {
	trailerOf := func(w wire, name string) []string {
		_, trailer, err := w.try(w.t.Context(), "/grpc.health.v1.Health/Check", "")
		must(w.t, err)
		return trailer.Get(name)
	}
	if got := trailerOf(w, "kvorum-leader"); !slices.Equal(got, []string{"true"}) {
		w.t.Errorf("the leader's trailer is %q", got)
	}

	const lineage, idBytes = "kvorum-lineage-bin", 16
	promoted := wire{w.t, standby.Dial(w.t)}
	wait.For(w.t, "the promotion", func() bool {
		_, _, err := promoted.try(w.t.Context(), "/kvorum.follow.Follow/Promote", "")
		return err == nil
	})
	source, got := trailerOf(w, lineage)[0][:idBytes], trailerOf(promoted, lineage)[0]
	w.want("the list of ancestors", message(got[idBytes+1:]), message(source+"\x00\x00\x00\x00\x00\x00\x00\x00"))
}
