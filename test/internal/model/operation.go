package model

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// A Client is the sender of requests.
type Client struct {
	Name     string // for messages
	Protocol string // for Ledger.Counts
	Access   Access
}

// A Result is what a client has received for a request.
type Result struct {
	Revision int64 // 0 if the response has none
	Changed  bool  // the request has created Revision

	// A protocol that has the messages of gRPC sets one of these.
	Response proto.Message
	Refusal  *fault.Fault

	// Any other protocol sets Text, and a function that returns the text that it would have for an outcome.
	Text   string
	Render func(Outcome) string
}

// ResultOf returns the result for a response of gRPC, which it takes over, or for its error. It returns nil if the error
// leaves the outcome unknown.
func ResultOf(response proto.Message, err error) *Result {
	if err != nil {
		if refusal := RefusalIn(err.Error()); refusal != nil {
			return &Result{Refusal: refusal}
		}
		return nil
	}
	if renewed, ok := response.(*pb.LeaseKeepAliveResponse); ok {
		renewed.Header = nil // a renewal does not take effect at a revision
	}
	header := response.(interface{ GetHeader() *pb.ResponseHeader }).GetHeader()
	if header != nil {
		header.ClusterId, header.MemberId, header.RaftTerm = 0, 0, 0
	}
	return &Result{Response: response, Revision: header.GetRevision(), Changed: hasWritten(response)}
}

// RefusalIn returns the one of Refusals that the text of an error contains, or nil.
func RefusalIn(text string) *fault.Fault {
	for _, refusal := range Refusals {
		if strings.Contains(text, refusal.Text) {
			return refusal
		}
	}
	return nil
}

// hasWritten reports whether a response shows a change of keys. That of a revocation never does.
func hasWritten(response proto.Message) bool {
	switch r := response.(type) {
	case *pb.PutResponse:
		return r != nil
	case *pb.DeleteRangeResponse:
		return r.GetDeleted() > 0
	case *pb.TxnResponse:
		return slices.ContainsFunc(r.GetResponses(), func(op *pb.ResponseOp) bool {
			return hasWritten(op.GetResponsePut()) || hasWritten(op.GetResponseDeleteRange()) || hasWritten(op.GetResponseTxn())
		})
	}
	return false
}

func (r *Result) matches(o Outcome) bool {
	if r.Render != nil {
		return r.Text == r.Render(o)
	}
	return r.Refusal == o.Refusal && (r.Refusal != nil || proto.Equal(r.Response, o.Response))
}

// show returns an outcome as the protocol of the result would have it.
func (r *Result) show(o Outcome) string {
	switch {
	case r.Render != nil:
		return r.Render(o)
	case o.Refusal != nil:
		return o.Refusal.Text
	}
	return fmt.Sprintf("{%v}", o.Response)
}

// An Operation is one call of a client.
type Operation struct {
	client  Client
	request proto.Message
	result  *Result // nil while the call is in progress, and if its outcome is unknown

	called, returned time.Time
	floor            int64 // the highest revision that any client had seen at the call
	ceiling          int64 // a revision from after the return; 0 until one is known. Only for results without a revision
	superseded       bool  // it may have reached a cluster that another has replaced

	compactedMin, compactedMax int64 // bounds of the compacted revision during the call

	lease    *lease    // that the request names; nil if there is none, or it was never granted
	deadline time.Time // of that lease, at the call
}

func (o *Operation) String() string {
	const layout = "15:04:05.000"
	text := fmt.Sprintf("%s (%s) sent %s {%v} at %s", o.client.Name, o.client.Protocol, o.kind(), o.request, o.called.Format(layout))
	if r := o.result; r != nil {
		got := cmp.Or(r.Text, (&Result{}).show(Outcome{Response: r.Response, Refusal: r.Refusal}))
		text += fmt.Sprintf(",\n\tand at %s got %s", o.returned.Format(layout), got)
	}
	return text
}

// kind returns the name of the request's method.
func (o *Operation) kind() string {
	return strings.TrimSuffix(string(o.request.ProtoReflect().Descriptor().Name()), "Request")
}

// isLinearizable reports whether the revision of the result must be current. A superseded cluster still serves its data.
func (o *Operation) isLinearizable() bool {
	if o.superseded {
		return o.result.Changed
	}
	switch q := o.request.(type) {
	case *pb.RangeRequest:
		return !q.Serializable
	case *pb.TxnRequest:
		return slices.ContainsFunc(slices.Concat(q.Success, q.Failure), func(op *pb.RequestOp) bool { return !op.GetRequestRange().GetSerializable() })
	case *pb.LeaseKeepAliveRequest:
		return false // the member checks the permission in its own state
	}
	return true
}

// writesKeys reports whether the request has a put or a deletion.
func (o *Operation) writesKeys() bool {
	return slices.ContainsFunc(parts(o.request), func(part proto.Message) bool {
		switch part.(type) {
		case *pb.PutRequest, *pb.DeleteRangeRequest:
			return true
		}
		return false
	})
}

// leaseOf returns the lease that a request names, or 0.
func leaseOf(request proto.Message) (id int64) {
	for _, part := range parts(request) {
		switch q := part.(type) {
		case *pb.PutRequest:
			id = cmp.Or(id, q.Lease)
		case interface{ GetID() int64 }:
			return q.GetID()
		}
	}
	return id
}
