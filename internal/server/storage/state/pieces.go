package state

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"
)

// Pieces is a large response that is read and encoded piece by piece, at any later time. All
// pieces together equal what AppendAnswer appends. It holds 16 bytes for each key, and
// a snapshot of the table, so it must be closed.
type Pieces struct {
	response Answer // without the pairs
	pairs    *mvcc.PairReader
	bytes    int
}

// RangeInPieces is AdmittedRange, but if the pairs have more than most bytes, the response
// comes as Pieces. Otherwise they are nil.
func (v *View) RangeInPieces(q *pb.RangeRequest, admit func() error, most int64) (Answer, *Pieces, error) {
	var pairs *mvcc.PairReader
	a, err := Newest(v, func(v *View) (a Answer, err error) {
		a, pairs, err = v.keys.OpenRange(q, admit, most)
		return a, err
	})
	if err != nil || pairs == nil {
		return a, nil, err
	}
	p := &Pieces{response: a, pairs: pairs, bytes: len(appendCount(nil, a))}
	for i := range pairs.Len() {
		p.bytes += pairBytes(pairs.Size(i))
	}
	return a, p, nil
}

// Bytes returns the size of all pieces together.
func (p *Pieces) Bytes() int { return p.bytes }

// Held returns the size of the memory that is held until Close.
func (p *Pieces) Held() int { return p.pairs.Held() }

// Next appends the next piece to out, as many pairs as fit into its capacity. If out is
// empty, it appends at least one. The last piece ends with the count of the response.
func (p *Pieces) Next(out []byte) ([]byte, error) {
	for p.pairs.Len() > 0 {
		if len(out) > 0 && len(out)+pairBytes(p.pairs.Size(0)) > cap(out) {
			return out, nil
		}
		pair, err := p.pairs.Next()
		if err != nil {
			return out, err
		}
		out = AppendPair(out, pair)
	}
	return appendCount(out, p.response), nil
}

// Close releases what the pieces hold.
func (p *Pieces) Close() { p.pairs.Close() }
