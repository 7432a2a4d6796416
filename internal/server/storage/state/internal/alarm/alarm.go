// Package alarm stores the alarms that are active.
//
// AL1: a set never changes; a change returns another set.
package alarm

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/server/storage/state/internal/table"
)

// Alarm is an alarm of one member.
type Alarm struct {
	Type   pb.AlarmType
	Member uint64
	Cause  Cause // not a part of what identifies an alarm
}

// Cause is what raised an alarm. It is stored from format 6 on.
type Cause byte

const (
	Unknown Cause = iota
	Cluster       // raised by a member, for example because the store has reached its quota
	Client        // raised by a client; stays active until a client clears it
)

func (c Cause) String() string { return [...]string{"unknown", "cluster", "client"}[min(c, Client)] }

func compare(a, b Alarm) int {
	return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Member, b.Member))
}

// Set contains the active alarms of a cluster. The nil set is empty.
type Set struct{ alarms []Alarm }

// Rows receives changes of the table.
type Rows interface {
	Set(key, value []byte)
	Delete(key []byte)
}

// All returns the alarms of a type, or all if it is NONE, in the order of types and
// members. The caller must not change them.
func (s *Set) All(t pb.AlarmType) []Alarm {
	if s == nil {
		return nil
	}
	if t == pb.AlarmType_NONE {
		return s.alarms
	}
	from, _ := s.find(Alarm{Type: t})
	to, last := s.find(Alarm{Type: t, Member: math.MaxUint64})
	if last {
		to++
	}
	return s.alarms[from:to:to]
}

// Has reports whether an alarm is active.
func (s *Set) Has(a Alarm) bool {
	_, ok := s.find(a)
	return ok
}

// Cause returns the cause of an alarm, or Unknown if it is not active.
func (s *Set) Cause(a Alarm) Cause {
	if i, ok := s.find(a); ok {
		return s.alarms[i].Cause
	}
	return Unknown
}

// ClearMember removes all alarms of a member.
func (s *Set) ClearMember(rows Rows, member uint64) *Set {
	var rest []Alarm
	for _, a := range s.All(pb.AlarmType_NONE) {
		if a.Member == member {
			rows.Delete(key(a))
		} else {
			rest = append(rest, a)
		}
	}
	return &Set{rest}
}

func (s *Set) find(a Alarm) (int, bool) {
	return slices.BinarySearchFunc(s.All(pb.AlarmType_NONE), a, compare)
}

// Raise adds an alarm. If it is active already, a client that raises it again becomes its cause.
func (s *Set) Raise(rows Rows, a Alarm) *Set {
	i, ok := s.find(a)
	if ok && s.alarms[i].Cause >= a.Cause {
		return s
	}
	var value []byte // the row of an unknown cause is empty, as before format 6
	if a.Cause != Unknown {
		value = []byte{byte(a.Cause)}
	}
	rows.Set(key(a), value)
	alarms := slices.Clone(s.All(pb.AlarmType_NONE))
	if ok {
		alarms[i] = a
		return &Set{alarms}
	}
	return &Set{slices.Insert(alarms, i, a)}
}

// Clear removes an alarm and reports whether it was active.
func (s *Set) Clear(rows Rows, a Alarm) (*Set, bool) {
	i, ok := s.find(a)
	if !ok {
		return s, false
	}
	rows.Delete(key(a))
	return &Set{slices.Delete(slices.Clone(s.alarms), i, i+1)}, true
}

func key(a Alarm) []byte {
	k := binary.BigEndian.AppendUint32([]byte{table.Alarms}, uint32(a.Type))
	return binary.BigEndian.AppendUint64(k, a.Member)
}

// Load reads the alarms from a table.
func Load(r table.Reader) (*Set, error) {
	var alarms []Alarm
	var failed error
	err := r.Scan([]byte{table.Alarms}, []byte{table.Alarms + 1}, func(key, value []byte) bool {
		if len(key) != 1+4+8 || len(value) > 1 {
			failed = fmt.Errorf("alarm: damaged row %x", key)
			return false
		}
		a := Alarm{Type: pb.AlarmType(binary.BigEndian.Uint32(key[1:])), Member: binary.BigEndian.Uint64(key[5:])}
		if len(value) > 0 {
			a.Cause = Cause(value[0])
		}
		alarms = append(alarms, a)
		return true
	})
	if err == nil {
		err = failed
	}
	slices.SortFunc(alarms, compare) // in the table, negative types come last
	return &Set{alarms}, err
}

// Messages returns alarms as messages of the API.
func Messages(alarms []Alarm) []*pb.AlarmMember {
	var out []*pb.AlarmMember
	for _, a := range alarms {
		out = append(out, &pb.AlarmMember{MemberID: a.Member, Alarm: a.Type})
	}
	return out
}
