// Package record formats requests for operators: as lines of the audit log, and as text for the log of
// slow requests. Values, passwords and tokens are never written.
package record

import (
	"encoding/json"
	"net"
	"net/netip"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/kvorum/kvorum/internal/monitoring/audit"
	"github.com/kvorum/kvorum/internal/protocol/electionpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lockpb"
)

// Entry is one request, after it has been served.
type Entry struct {
	Call     string // the gRPC method, or the HTTP method and path
	Began    time.Time
	Took     time.Duration
	From     net.Addr // nil: unknown
	User     string   // "": unknown
	By       string   // how the user was identified
	Request  any      // a message, a TreeRequest, or anything that is safe to be shown as JSON
	Response any      // nil: unknown
	Result   string
	Refusal  *fault.Fault
	Harmless bool // it was refused before it could change anything
}

// TreeRequest is a request for a node of the v2 API.
type TreeRequest struct {
	Path      string
	Recursive bool
}

// harmlessBytesMax is the size up to which the contents of harmless requests are recorded.
// Otherwise clients without rights could fill the files, and so delete older lines.
const harmlessBytesMax = 8 << 10

var lines = sync.Pool{New: func() any { return new(line) }}

// keptLineBytes is the size up to which the memory of a line is used again.
const keptLineBytes = 16 << 10

// Write passes the request to add as a line of JSON, which is valid until add returns.
func (e *Entry) Write(add func([]byte)) {
	l := lines.Get().(*line)
	l.b = append(l.b[:0], '{')
	l.time(e.Began.Add(e.Took))
	if e.User != "" {
		l.text("user", e.User)
	}
	if e.By != "" {
		l.text("by", e.By)
	}
	l.address(e.From)
	l.text("call", e.Call)
	before := len(l.b)
	l.request(e.Request, e.Response)
	if len(l.b)-before > harmlessBytesMax && e.Harmless {
		l.b = append(l.b[:before], `,"omitted":true`...)
	}
	l.text("result", e.Result)
	if e.Refusal != nil {
		l.text("error", e.Refusal.Text)
	}
	l.name("ms")
	l.b = strconv.AppendInt(l.b, e.Took.Milliseconds(), 10)
	l.b = appendDigits(append(l.b, '.'), e.Took.Microseconds(), 3)
	l.b = append(l.b, '}', '\n')
	add(l.b)
	if cap(l.b) > keptLineBytes {
		l.b = nil
	}
	lines.Put(l)
}

// line is a line of the audit log.
type line struct {
	b []byte

	// Most lines have the same second as the last one. It is formatted once, which saves a
	// fifth of the time for a put.
	second int64
	date   []byte
}

func (l *line) time(t time.Time) {
	if s := t.Unix(); s != l.second {
		l.second, l.date = s, t.UTC().AppendFormat(l.date[:0], "2006-01-02T15:04:05.")
	}
	l.name("time")
	l.b = append(append(l.b, '"'), l.date...)
	l.b = append(appendDigits(l.b, int64(t.Nanosecond()/1000), 6), 'Z', '"')
}

// appendDigits appends the last digits of a number.
func appendDigits(b []byte, n int64, digits int) []byte {
	b = append(b, "000000"[:digits]...)
	for i := len(b) - 1; digits > 0; i, digits = i-1, digits-1 {
		b[i] += byte(n % 10)
		n /= 10
	}
	return b
}

// name begins the next field of an object.
func (l *line) name(name string) {
	if l.b[len(l.b)-1] != '{' {
		l.b = append(l.b, ',')
	}
	l.b = append(append(append(l.b, '"'), name...), `":`...)
}

func (l *line) text(name, text string) {
	l.name(name)
	l.b = audit.AppendText(l.b, text)
}

func (l *line) key(key, end []byte) {
	l.name("key")
	l.b = audit.AppendText(l.b, key)
	if len(end) > 0 {
		l.name("end")
		l.b = audit.AppendText(l.b, end)
	}
}

// id adds an ID in the form in which etcdctl shows it.
func (l *line) id(name string, id uint64) {
	l.name(name)
	l.b = append(strconv.AppendUint(append(l.b, '"'), id, 16), '"')
}

func (l *line) lease(id int64) {
	if id != 0 {
		l.id("lease", uint64(id))
	}
}

func (l *line) address(a net.Addr) {
	switch a := a.(type) {
	case nil:
	case *net.TCPAddr:
		l.name("from")
		at := a.AddrPort()
		l.b = netip.AddrPortFrom(at.Addr().Unmap(), at.Port()).AppendTo(append(l.b, '"'))
		l.b = append(l.b, '"')
	default:
		if text := a.String(); text != "" {
			l.text("from", text)
		}
	}
}

// request adds what a request is about.
func (l *line) request(request, response any) {
	switch r := request.(type) {
	case nil, *pb.AuthenticateRequest:
	case TreeRequest:
		l.text("key", r.Path)
		if r.Recursive {
			l.name("recursive")
			l.b = append(l.b, "true"...)
		}
	case *pb.RangeRequest:
		l.key(r.Key, r.RangeEnd)
	case *pb.PutRequest:
		l.key(r.Key, nil)
		l.lease(r.Lease)
	case *pb.DeleteRangeRequest:
		l.key(r.Key, r.RangeEnd)
	case *pb.WatchCreateRequest:
		l.key(r.Key, r.RangeEnd)
	case *pb.TxnRequest:
		l.txn(r, response)
	case *pb.LeaseGrantRequest:
		id := r.ID
		if a, ok := response.(*pb.LeaseGrantResponse); ok && a != nil {
			id = a.ID
		}
		l.lease(id)
	case *pb.LeaseRevokeRequest:
		l.lease(r.ID)
	case *pb.LeaseTimeToLiveRequest:
		l.lease(r.ID)
	case *pb.LeaseKeepAliveRequest:
		l.lease(r.ID)
	case *lockpb.LockRequest:
		l.key(r.Name, nil)
		l.lease(r.Lease)
	case *lockpb.UnlockRequest:
		l.key(r.Key, nil)
	case *electionpb.CampaignRequest:
		l.key(r.Name, nil)
		l.lease(r.Lease)
	case *electionpb.LeaderRequest:
		l.key(r.Name, nil)
	case *electionpb.ProclaimRequest:
		l.key(r.Leader.GetKey(), nil)
	case *electionpb.ResignRequest:
		l.key(r.Leader.GetKey(), nil)
	case proto.Message:
		l.message("request", r.ProtoReflect())
	default:
		l.name("request")
		if b, err := json.Marshal(r); err == nil {
			l.b = append(l.b, b...)
		} else {
			l.b = append(l.b, "null"...)
		}
	}
}

// txn adds the operations of a transaction: those that were executed, or all of them if
// there is no response.
func (l *line) txn(r *pb.TxnRequest, response any) {
	l.name("operations")
	l.b = append(l.b, '[')
	if done, ok := response.(*pb.TxnResponse); ok && done != nil {
		l.executed(r, done)
	} else {
		l.all(r)
	}
	l.b = append(l.b, ']')
}

func (l *line) executed(r *pb.TxnRequest, done *pb.TxnResponse) {
	branch := r.Failure
	if done.Succeeded {
		branch = r.Success
	}
	for i, op := range branch {
		if inner := op.GetRequestTxn(); inner != nil {
			l.executed(inner, done.Responses[i].GetResponseTxn())
			continue
		}
		l.operation(op)
	}
}

func (l *line) all(r *pb.TxnRequest) {
	for _, c := range r.GetCompare() {
		l.item("compare", c.GetKey(), c.GetRangeEnd())
	}
	for _, branch := range [][]*pb.RequestOp{r.GetSuccess(), r.GetFailure()} {
		for _, op := range branch {
			if inner := op.GetRequestTxn(); inner != nil {
				l.all(inner)
				continue
			}
			l.operation(op)
		}
	}
}

func (l *line) operation(op *pb.RequestOp) {
	switch r := op.GetRequest().(type) {
	case *pb.RequestOp_RequestRange:
		l.item("range", r.RequestRange.GetKey(), r.RequestRange.GetRangeEnd())
	case *pb.RequestOp_RequestPut:
		l.item("put", r.RequestPut.GetKey(), nil)
	case *pb.RequestOp_RequestDeleteRange:
		l.item("delete", r.RequestDeleteRange.GetKey(), r.RequestDeleteRange.GetRangeEnd())
	}
}

// item adds an operation to a list.
func (l *line) item(op string, key, end []byte) {
	if l.b[len(l.b)-1] != '[' {
		l.b = append(l.b, ',')
	}
	l.b = append(l.b, '{')
	l.text("op", op)
	l.key(key, end)
	l.b = append(l.b, '}')
}

// shownFields are the fields of other messages that are recorded: none with a value, a
// password or a hash of one.
var shownFields = map[protoreflect.Name]bool{
	"name": true, "user": true, "role": true, "options": true, "no_password": true,
	"perm": true, "permType": true, "key": true, "range_end": true,
	"ID": true, "peerURLs": true, "isLearner": true, "targetID": true,
	"action": true, "alarm": true, "memberID": true, "version": true,
	"revision": true, "physical": true,
}

// message adds a message with the fields that may be shown, if there are any. Enums are
// shown even if they are zero, since that is a value like any other.
func (l *line) message(name string, m protoreflect.Message) {
	before := len(l.b)
	l.name(name)
	l.b = append(l.b, '{')
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !shownFields[f.Name()] || (!m.Has(f) && f.Kind() != protoreflect.EnumKind) {
			continue
		}
		if f.Kind() == protoreflect.MessageKind {
			l.message(string(f.Name()), m.Get(f).Message())
			continue
		}
		l.name(string(f.Name()))
		if !f.IsList() {
			l.value(f, m.Get(f))
			continue
		}
		l.b = append(l.b, '[')
		for j, list := 0, m.Get(f).List(); j < list.Len(); j++ {
			if j > 0 {
				l.b = append(l.b, ',')
			}
			l.value(f, list.Get(j))
		}
		l.b = append(l.b, ']')
	}
	if l.b[len(l.b)-1] == '{' {
		l.b = l.b[:before]
		return
	}
	l.b = append(l.b, '}')
}

func (l *line) value(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch f.Kind() {
	case protoreflect.BytesKind:
		l.b = audit.AppendText(l.b, v.Bytes())
	case protoreflect.EnumKind:
		name := strconv.Itoa(int(v.Enum())) // a value that this version does not know
		if known := f.Enum().Values().ByNumber(v.Enum()); known != nil {
			name = string(known.Name())
		}
		l.b = audit.AppendText(l.b, name)
	case protoreflect.Uint64Kind: // an ID of a member
		l.b = append(strconv.AppendUint(append(l.b, '"'), v.Uint(), 16), '"')
	case protoreflect.StringKind:
		l.b = audit.AppendText(l.b, v.String())
	default:
		l.b = append(l.b, v.String()...) // a number or a boolean
	}
}
