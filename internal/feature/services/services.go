// Package services is service discovery on ordinary keys and leases. An instance has up to three keys below Prefix:
//
//	NAME/ID          its endpoint, on a lease with its TTL; exists only while the instance should get traffic
//	NAME.state/ID    its record, on a lease that lasts five minutes longer; says why it gets none
//	NAME.drained/ID  an operator's drain mark, without a lease
//
// Other readers, such as CoreDNS and etcd's gRPC resolver, send traffic to every key below NAME/, so everything
// else lies beside it. All keys of a service form one range, for permissions and watches.
//
//	SV1: a heartbeat that changes nothing creates no revision.
//	SV2: a key that this package has not written is never changed or deleted.
//	SV3: no stored value is dialed or executed.
//	SV4: of two live processes with the same ID and a Claim, one keeps the instance, and the other leaves it alone.
package services

import (
	"bytes"
	"cmp"
	"encoding/json"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/protocol/keyspace"
)

// Prefix is the prefix of all keys of services.
const Prefix = keyspace.Services

// DNSTTL is how long resolvers may cache the address of an instance.
const DNSTTL = 5 * time.Second

// Status says whether an instance gets traffic, and if not, why.
type Status string

// The statuses of an instance.
const (
	Passing Status = "passing"
	Failing Status = "failing" // it has reported a failure
	Silent  Status = "silent"  // its heartbeats have stopped
	Drained Status = "drained"
	Standby Status = "standby" // it gets traffic only while it leads, and does not lead
)

// Statuses lists all statuses.
var Statuses = []Status{Passing, Failing, Silent, Drained, Standby}

// Instance is one instance of a service.
type Instance struct {
	ID     string     `json:"id"`
	Status Status     `json:"status" enum:"passing,failing,silent,drained,standby"`
	Reason string     `json:"reason,omitempty"` // why it gets no traffic
	Since  *time.Time `json:"since"`            // when the status began; nil if unknown

	Addr   string            `json:"addr"` // HOST:PORT; empty for a machine or a progress report
	Host   string            `json:"host"`
	Port   uint16            `json:"port"`
	Weight int               `json:"weight"`
	Tags   []string          `json:"tags"`
	Meta   map[string]string `json:"meta"`
	Note   string            `json:"note,omitempty"`
	Owner  string            `json:"owner,omitempty"`

	Failing string `json:"failing,omitempty"` // why the check of a drained instance fails
	Foreign bool   `json:"foreign,omitempty"` // another program has written its key

	Heartbeats Heartbeats `json:"heartbeats,omitempty" enum:"arrive,stopped,unchecked" doc:"Only for a drained instance, and not in a long poll."`
}

// endpoint is the value of NAME/ID. etcd's gRPC resolver reads addr; CoreDNS reads host, port, weight and ttl.
type endpoint struct {
	Addr   string            `json:"addr,omitempty"`
	Host   string            `json:"host,omitempty"`
	Port   uint16            `json:"port,omitempty"`
	Weight int               `json:"weight"`
	TTL    int               `json:"ttl"` // TTL of DNS records, in seconds
	Tags   []string          `json:"tags,omitempty"`
	Meta   map[string]string `json:"meta,omitempty"`
}

// record is the value of NAME.state/ID.
type record struct {
	Addr    string            `json:"addr,omitempty"`
	Weight  int               `json:"weight"`
	Tags    []string          `json:"tags,omitempty"`
	Meta    map[string]string `json:"meta,omitempty"`
	Note    string            `json:"note,omitempty"`
	Owner   string            `json:"owner,omitempty"`
	Failing string            `json:"failing,omitempty"`
	Leader  bool              `json:"leader,omitempty"`
	Also    []string          `json:"also,omitempty"` // further keys on Lease
	TTL     int64             `json:"heartbeat_ttl"`  // in seconds
	Lease   int64             `json:"lease,string"`   // the endpoint's lease; 0 if the endpoint was withdrawn
	Since   time.Time         `json:"since"`
}

// mark is the value of NAME.drained/ID.
type mark struct {
	Since  time.Time `json:"drained"`
	Reason string    `json:"reason,omitempty"`
}

// A kind is one of the three keys of an instance.
type kind int

const (
	endpointKey kind = iota
	recordKey
	markKey
)

var suffixes = [...]string{endpointKey: "", recordKey: ".state", markKey: ".drained"}

// An address locates the keys of an instance. An empty root means Prefix.
type address struct{ root, service, id string }

func (a address) key(k kind) string {
	return cmp.Or(a.root, Prefix) + a.service + suffixes[k] + "/" + a.id
}

func keyOf(k kind, service, id string) string { return address{service: service, id: id}.key(k) }

// parseKey returns the parts of a key, or false if it does not belong to an instance.
func parseKey(key []byte) (k kind, service, id string, ok bool) {
	rest, ok := strings.CutPrefix(string(key), Prefix)
	folder, id, _ := strings.Cut(rest, "/")
	service, _, _ = strings.Cut(folder, ".")
	for k, suffix := range suffixes {
		if ok && id != "" && folder[len(service):] == suffix && IsLabel(service) {
			return kind(k), service, id, true
		}
	}
	return 0, "", "", false
}

// Range returns the range with all keys of a service, or of all services if name is empty.
func Range(name string) (key, end string) {
	if name == "" {
		return Prefix, clientv3.GetPrefixRangeEnd(Prefix)
	}
	return Prefix + name + ".", Prefix + name + "0" // '/' lies between these two
}

// MarkKey returns the key that exists while an instance is drained.
func MarkKey(service, id string) string { return keyOf(markKey, service, id) }

// RecordKey returns the key with the last heartbeat of an instance.
func RecordKey(service, id string) string { return keyOf(recordKey, service, id) }

// ElectionName returns the name of the election among the instances of a service. Its keys lie in the range of the
// service.
func ElectionName(service string) string { return Prefix + service + ".leader" }

// stored is the keys of one instance. Values that it points to are immutable.
type stored struct {
	keys   [3]*mvccpb.KeyValue // by kind; nil: missing
	record *record             // nil if the key is missing or foreign
	mark   *mark               // nil if the key is missing or foreign
}

// set replaces one key. A nil kv deletes it.
func (s *stored) set(k kind, kv *mvccpb.KeyValue) {
	s.keys[k] = kv
	switch k {
	case recordKey:
		s.record = new(record)
		if kv == nil || kv.Lease == 0 || json.Unmarshal(kv.Value, s.record) != nil || s.record.TTL <= 0 {
			s.record = nil
		}
	case markKey:
		s.mark = new(mark)
		if kv == nil || json.Unmarshal(kv.Value, s.mark) != nil || s.mark.Since.IsZero() {
			s.mark = nil
		}
	}
}

// MayBeFailing reports, without decoding it, whether a value may be the record of an instance whose check has failed.
func MayBeFailing(value []byte) bool { return bytes.Contains(value, []byte(`"failing"`)) }

// owns reports whether kv exists and was written for this instance's record.
func (s *stored) owns(kv *mvccpb.KeyValue) bool {
	return kv != nil && s.record != nil && kv.Lease != 0 && kv.Lease == s.record.Lease
}

// instance returns the instance that the keys describe, if any. withdrawn is when the endpoint was deleted, or nil.
func (s *stored) instance(id string, withdrawn *time.Time) (Instance, bool) {
	in := Instance{ID: id, Weight: DefaultWeight}
	end, r := s.keys[endpointKey], s.record
	if r != nil {
		in.Addr, in.Weight, in.Tags, in.Meta, in.Note, in.Owner = r.Addr, r.Weight, r.Tags, r.Meta, r.Note, r.Owner
	}
	switch {
	case s.owns(end):
		in.Status, in.Since = Passing, &r.Since
	case end != nil:
		if in = foreignInstance(id, end.Value); in.Addr == "" {
			return in, false
		}
	case s.mark != nil:
		in.Status, in.Reason, in.Since = Drained, s.mark.Reason, &s.mark.Since
		if r != nil {
			in.Failing = r.Failing
		}
	case r == nil:
		return in, false
	case r.Failing != "":
		in.Status, in.Reason, in.Since = Failing, r.Failing, &r.Since
	case r.Leader && r.Lease == 0:
		in.Status, in.Reason, in.Since = Standby, "it does not lead", &r.Since
	case r.Leader: // never Silent: a deposed leader must not get traffic as a last resort
		in.Status, in.Reason, in.Since = Failing, "it has lost the leadership", withdrawn
	default: // its lease has expired, or it was drained until a moment ago
		in.Status, in.Reason, in.Since = Silent, "waiting for a heartbeat", withdrawn
	}
	if in.Tags == nil {
		in.Tags = []string{}
	}
	if in.Meta == nil {
		in.Meta = noMeta
	}
	if in.Addr == "" {
		return in, true
	}
	// Omit an instance with an invalid address: any client with write permission can store any text, and templates put
	// addresses into configuration files.
	var err error
	in.Host, in.Port, err = splitAddr(in.Addr)
	return in, err == nil
}

var noMeta = map[string]string{}

// foreignInstance reads a value in the layout of etcd's gRPC resolver or of CoreDNS. Addr is empty for all others.
func foreignInstance(id string, value []byte) Instance {
	var e struct {
		Addr, Host   string
		Port, Weight uint16
	}
	in := Instance{ID: id, Status: Passing, Weight: DefaultWeight, Foreign: true}
	if json.Unmarshal(value, &e) != nil {
		return in
	}
	if in.Addr = e.Addr; e.Addr == "" && e.Host != "" {
		in.Addr = net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port)))
	}
	if e.Weight != 0 {
		in.Weight = int(e.Weight)
	}
	return in
}

// IP returns the address of an instance, which is not valid if it has a host name or no address.
func (in *Instance) IP() netip.Addr {
	ip, _ := netip.ParseAddr(in.Host)
	return ip.Unmap()
}
