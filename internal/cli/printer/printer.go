// Package printer writes results in the formats of --write-out, and formats keys, counts and times for display.
package printer

import (
	"bufio"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// Response is a response of the v3 API.
type Response interface {
	proto.Message
	GetHeader() *pb.ResponseHeader
}

// Output is what a command prints, with a field for each output format. A
// nil field means that the format is not supported.
type Output struct {
	Simple func(*Printer)
	Fields func(*Printer)
	// OwnFields replaces Fields for commands whose etcdctl counterpart lacks the fields format.
	OwnFields func(*Printer)
	JSON      any           // default: Message
	Message   proto.Message // the form for protobuf
	Table     Table

	ValueOnly bool // the simple format prints no keys
}

// A Printer writes results in one of the output formats.
type Printer struct {
	*bufio.Writer
	Hex       bool
	ValueOnly bool // simple format: print no keys

	isTerminal bool
}

// New returns a printer. The caller calls Flush or Finish.
func New(w io.Writer) *Printer {
	return &Printer{Writer: bufio.NewWriter(w), isTerminal: IsTerminal(w)}
}

// Formats of --write-out.
const (
	FormatSimple   = "simple"
	FormatFields   = "fields"
	FormatJSON     = "json"
	FormatProtobuf = "protobuf"
	FormatTable    = "table"
)

// Unsupported returns the error for a format that a command does not have.
func Unsupported(format string) error {
	return exit.BadFeaturef("%s not supported as output format", format)
}

// JSON writes the output of encoding/json for the generated structs, like
// etcdctl: numbers as numbers, bytes in base64.
func (p *Printer) JSON(out Output) error {
	var v any = out.Message
	if out.JSON != nil {
		v = out.JSON
	}
	return json.NewEncoder(p).Encode(v)
}

// Finish flushes the output. If that fails and *err is nil, it sets *err: truncated output is not a success.
func (p *Printer) Finish(err *error) {
	if flushErr := p.Flush(); flushErr != nil && *err == nil {
		*err = &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the output: %w", flushErr)}
	}
}

// Linef writes a line.
func (p *Printer) Linef(format string, args ...any) {
	fmt.Fprintf(p, format, args...)
	p.WriteByte('\n')
}

// Field writes a line of the fields format.
func (p *Printer) Field(name string, value any) { p.Linef("%q : %v", name, value) }

// Quoted writes a line of the fields format with a quoted value.
func (p *Printer) Quoted(name, value string) { p.Linef("%q : %q", name, value) }

// ID writes the ID of a cluster or member.
func (p *Printer) ID(name string, id uint64) {
	if p.Hex {
		p.Field(name, HexID(id))
		return
	}
	p.Field(name, id)
}

// HexID formats the ID of a cluster, member or lease.
func HexID(id uint64) string { return fmt.Sprintf("%x", id) }

// Header writes the header of a response in the fields format.
func (p *Printer) Header(h *pb.ResponseHeader) {
	p.ID("ClusterID", h.GetClusterId())
	p.ID("MemberID", h.GetMemberId())
	// Responses about the cluster have no revision.
	if h.GetRevision() > 0 {
		p.Field("Revision", h.GetRevision())
	}
	p.Field("RaftTerm", h.GetRaftTerm())
}

// Pair writes a key and its value in the simple format.
func (p *Printer) Pair(kv *mvccpb.KeyValue) {
	if !p.ValueOnly {
		p.Name(p.Bytes(kv.GetKey()))
	}
	p.Linef("%s", p.Bytes(kv.GetValue()))
}

// PairFields writes a key and its value in the fields format, with a prefix before the name of each field.
func (p *Printer) PairFields(prefix string, kv *mvccpb.KeyValue) {
	p.Quoted(prefix+"Key", string(kv.GetKey()))
	p.Field(prefix+"CreateRevision", kv.GetCreateRevision())
	p.Field(prefix+"ModRevision", kv.GetModRevision())
	p.Field(prefix+"Version", kv.GetVersion())
	p.Quoted(prefix+"Value", string(kv.GetValue()))
	if p.Hex {
		p.Linef("%q : %016x", prefix+"Lease", kv.GetLease())
		return
	}
	p.Field(prefix+"Lease", kv.GetLease())
}

// Bytes formats a key or value: unchanged, or with --hex as \x66\x6f\x6f.
func (p *Printer) Bytes(b []byte) string {
	if !p.Hex {
		return string(b)
	}
	return hexBytes(b)
}

func hexBytes(b []byte) string {
	var s strings.Builder
	for _, c := range b {
		s.WriteString(`\x`)
		s.WriteString(hex.EncodeToString([]byte{c}))
	}
	return s.String()
}
