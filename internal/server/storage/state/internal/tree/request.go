package tree

import "encoding/binary"

// Op is the operation of a request. The numbers are stored in logs and never change.
type Op byte

const (
	Set              Op = 1
	Create           Op = 2
	Update           Op = 3
	CompareAndSwap   Op = 4
	CreateInOrder    Op = 5 // creates a child of Path that is named after the revision
	Delete           Op = 6
	CompareAndDelete Op = 7
	Expire           Op = 8 // removes nodes whose deadlines have passed; only the leader proposes it
)

// Request is a change of the tree. Fields that do not apply to the operation are ignored.
type Request struct {
	Op   Op
	Path string

	Value    string
	Dir      bool  // write a directory; with Delete: remove an empty one
	Deadline int64 // in nanoseconds since 1970, by the clock of the member that received the request; 0 is none
	Refresh  bool  // with Set, Update and CompareAndSwap: change only the deadline

	Recursive bool // with Delete: remove a directory and everything below it

	// NoMarkers creates no markers for the ancestors of the node, for readers of a prefix that cannot skip them.
	NoMarkers bool

	// KeepImplied creates no marker for ancestors that exist without one. It is not encoded: the state's format
	// decides.
	KeepImplied bool

	// CompareAndSwap and CompareAndDelete compare these unless they are zero.
	PrevValue string
	PrevIndex uint64

	Expired []Deadline // with Expire: the deadlines that have passed
}

const (
	flagDir byte = 1 << iota
	flagRefresh
	flagRecursive
	flagNoMarkers
	flags = flagDir | flagRefresh | flagRecursive | flagNoMarkers
)

// Append appends the encoded request:
//
//	op 1 | flags 1 | path | value | previous value | previous index uvarint | deadline varint
//
// where each string follows its length. Expire is encoded as
//
//	op 1 | 0 1 | for each deadline: time varint | key
func (q *Request) Append(b []byte) []byte {
	b = append(b, byte(q.Op))
	if q.Op == Expire {
		b = append(b, 0)
		for _, d := range q.Expired {
			b = binary.AppendVarint(b, d.At)
			b = appendText(b, d.Key)
		}
		return b
	}
	var f byte
	if q.Dir {
		f |= flagDir
	}
	if q.Refresh {
		f |= flagRefresh
	}
	if q.Recursive {
		f |= flagRecursive
	}
	if q.NoMarkers {
		f |= flagNoMarkers
	}
	b = append(b, f)
	for _, s := range []string{q.Path, q.Value, q.PrevValue} {
		b = appendText(b, s)
	}
	b = binary.AppendUvarint(b, q.PrevIndex)
	return binary.AppendVarint(b, q.Deadline)
}

func appendText(b []byte, s string) []byte {
	b = binary.AppendUvarint(b, uint64(len(s)))
	return append(b, s...)
}

// ParseRequest decodes a request and reports whether it is valid.
func ParseRequest(b []byte) (Request, bool) {
	if len(b) < 2 || b[0] == 0 || Op(b[0]) > Expire || b[1]&^flags != 0 {
		return Request{}, false
	}
	q := Request{Op: Op(b[0]), Dir: b[1]&flagDir != 0, Refresh: b[1]&flagRefresh != 0, Recursive: b[1]&flagRecursive != 0}
	q.NoMarkers = b[1]&flagNoMarkers != 0
	r := reader{rest: b[2:]}
	if q.Op == Expire {
		for len(r.rest) > 0 && !r.failed {
			q.Expired = append(q.Expired, Deadline{r.varint(), r.text()})
		}
		return q, !r.failed && b[1] == 0
	}
	q.Path, q.Value, q.PrevValue = r.text(), r.text(), r.text()
	q.PrevIndex, q.Deadline = r.uvarint(), r.varint()
	return q, !r.failed && len(r.rest) == 0 && q.Valid()
}

// Valid reports whether the path is valid for the operation.
func (q *Request) Valid() bool {
	return ValidPath(q.Path) && (q.Op != CreateInOrder || ValidPath(child(q.Path, "0")))
}

// reader decodes numbers and strings. After an error it returns zeros.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) uvarint() uint64 {
	x, n := binary.Uvarint(r.rest)
	r.skip(n)
	return x
}

func (r *reader) varint() int64 {
	x, n := binary.Varint(r.rest)
	r.skip(n)
	return x
}

func (r *reader) text() string {
	n := r.uvarint()
	if n > uint64(len(r.rest)) {
		r.failed = true
		return ""
	}
	s := string(r.rest[:n])
	r.rest = r.rest[n:]
	return s
}

func (r *reader) skip(n int) {
	if n <= 0 {
		r.failed, r.rest = true, nil
		return
	}
	r.rest = r.rest[n:]
}
