package lineage

import (
	"bytes"
	"encoding/binary"
)

// EtcdPosition is an entry in the log of an etcd cluster. etcd has no history ID, so a lineage that takes over from etcd
// has the position at which it did so as the ID of its parent.
type EtcdPosition struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// etcdPrefix begins the ID of an EtcdPosition. The term follows in 4 bytes, and the index in 8, both big endian. The
// encoding is stored, and never changes.
const etcdPrefix = "etcd"

// ID returns the position as the ID of an ancestor.
func (p EtcdPosition) ID() ID {
	return ID(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32([]byte(etcdPrefix), uint32(p.Term)), p.Index))
}

// Etcd returns the position at which the lineage has taken over from etcd, if it continues etcd directly.
func (l Lineage) Etcd() (EtcdPosition, bool) { return l.Parent().etcd() }

func (id ID) etcd() (EtcdPosition, bool) {
	b, ok := bytes.CutPrefix(id[:], []byte(etcdPrefix))
	if !ok {
		return EtcdPosition{}, false
	}
	return EtcdPosition{uint64(binary.BigEndian.Uint32(b)), binary.BigEndian.Uint64(b[4:])}, true
}

// GenesisIndex returns the index of the first state of a lineage that takes over at p.
func (p EtcdPosition) GenesisIndex() uint64 { return p.Index + 1 }

// Compare orders the logs of one etcd cluster that end at two positions, as Copy.Compare does.
func (p EtcdPosition) Compare(other EtcdPosition) (ahead int) {
	_, ahead = p.copy().Compare(other.copy())
	return ahead
}

func (p EtcdPosition) copy() Copy {
	return Copy{Lineage: Lineage{ID: EtcdPosition{}.ID()}, Term: p.Term, Index: p.Index, Revision: int64(p.Index)}
}
