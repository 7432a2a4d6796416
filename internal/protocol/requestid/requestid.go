// Package requestid defines how a client identifies a write, so that the cluster executes it once however often it is
// sent. docs/decisions/0030-request-ids.md states the rules R1 to R8.
//
// Proxies forward the headers; etcd ignores them.
package requestid

import (
	"crypto/rand"
	"strconv"
	"strings"
	"time"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// Header is the gRPC metadata or HTTP header that contains the ID, which is any text. Package extension declares the headers that
// accompany it.
const Header = "idempotency-key"

// The values of extension.ResultHeader.
const (
	Executed = "executed" // this attempt was the first to be applied
	Repeated = "repeated" // this attempt has received the outcome of an earlier one
)

// generatedPrefix marks the IDs of automatic retries. Nothing reads their extension.ResultHeader, so members omit it.
const generatedPrefix = "kvorum:"

// New returns the ID for a write whose caller has not chosen one.
func New() string { return generatedPrefix + rand.Text() }

// OfPart returns the ID of one of several commands of a request, or "" if the request has no ID.
func OfPart(id string, index int) string {
	if id == "" {
		return ""
	}
	return id + "#" + strconv.Itoa(index)
}

// Chosen reports whether an application has chosen an ID, and so expects extension.ResultHeader.
func Chosen(id string) bool { return id != "" && !strings.HasPrefix(id, generatedPrefix) }

// FromHTTP returns the ID in an HTTP header as gRPC metadata, which permits only printable ASCII.
func FromHTTP(id string) string {
	if strings.ContainsFunc(id, func(r rune) bool { return r < ' ' || r > '~' }) {
		return strconv.QuoteToASCII(id)
	}
	return id
}

// Retention is how long a cluster keeps the record of a request, unless newer records displace it.
const Retention = 10 * time.Minute

// Refusals are the errors that a cluster records as the outcome of a request. Records contain their indexes, so the
// list is part of the state's format.
var Refusals = []*fault.Fault{
	fault.KeyNotFound, fault.LeaseNotFound, fault.LeaseExists, fault.Compacted, fault.FutureRevision,
}

// Position is a place in a cluster's sequence of records.
type Position struct {
	History uint64 // identifies the sequence; 0 if it is unknown
	Offset  uint64
}

// String returns the value of extension.PositionHeader.
func (p Position) String() string {
	return strconv.FormatUint(p.History, 16) + "-" + strconv.FormatUint(p.Offset, 16)
}

// ParsePosition is the inverse of String. It returns the zero value for invalid text or an unknown lineage.
func ParsePosition(text string) Position {
	first, second, _ := strings.Cut(text, "-")
	history, errHistory := strconv.ParseUint(first, 16, 64)
	offset, errOffset := strconv.ParseUint(second, 16, 64)
	if errHistory != nil || errOffset != nil || history == 0 {
		return Position{}
	}
	return Position{history, offset}
}
