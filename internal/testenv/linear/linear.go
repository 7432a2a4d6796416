// Package linear checks whether a history of operations is linearizable: each
// operation must take effect at one moment between its call and its return. It
// needs only keys, values and revisions, so it can check a member, a cluster or
// any other store that has them.
//
// There are two checks. Check uses porcupine, with a register for each key that
// holds a value and a revision. Its time can grow exponentially. Order only
// checks that revisions never decrease, for a history of any length.
package linear

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// Kind is what an operation does to its key.
type Kind int

const (
	Get Kind = iota
	Put
	Delete
	Swap      // put Value if the key holds Old
	Increment // add 1 to a counter, whose key has no other operations
)

// Operation is an operation of a client and its result.
type Operation struct {
	Client       int
	Kind         Kind
	Key          string
	Value        string // put, or to be put; values are unique in a history
	Old          string // of Swap; "" stands for no key
	Call, Return time.Duration

	// Unknown means that the client received no response: the operation may take
	// effect at any time after Call, or never. Return and the fields below are
	// not valid.
	Unknown bool

	Seen     string // value that Get returned; "": no key
	SeenAt   int64  // mod revision that Get returned
	Done     bool   // Swap or Delete has changed the key
	Count    int64  // value of the counter after Increment
	Revision int64  // in the header of the response; a write's own revision
}

// writes reports whether the operation has certainly created a revision.
func (o Operation) writes() bool {
	return !o.Unknown && (o.Kind == Put || o.Kind == Increment || o.Done)
}

func (o Operation) String() string {
	var what string
	switch o.Kind {
	case Get:
		what = fmt.Sprintf("get %s = %q mod %d", o.Key, o.Seen, o.SeenAt)
	case Put:
		what = fmt.Sprintf("put %s %q", o.Key, o.Value)
	case Delete:
		what = fmt.Sprintf("delete %s: %v", o.Key, o.Done)
	case Increment:
		what = fmt.Sprintf("increment %s to %d", o.Key, o.Count)
	case Swap:
		what = fmt.Sprintf("swap %s %q %q: %v", o.Key, o.Old, o.Value, o.Done)
	}
	if o.Unknown {
		return fmt.Sprintf("client %d %s from %v, outcome unknown", o.Client, what, o.Call)
	}
	return fmt.Sprintf("client %d %s at %d, %v to %v", o.Client, what, o.Revision, o.Call, o.Return)
}

// register is the state of a key.
type register struct {
	value    string // "": no key
	revision int64  // 0: unknown, because the client received no response
	count    int64
}

var model = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		keys := map[string][]porcupine.Operation{}
		for _, o := range history {
			key := o.Input.(Operation).Key
			keys[key] = append(keys[key], o)
		}
		var parts [][]porcupine.Operation
		for _, part := range keys {
			parts = append(parts, part)
		}
		return parts
	},
	Init:  func() any { return register{} },
	Equal: func(a, b any) bool { return a == b },
	Step: func(state, input, _ any) (bool, any) {
		ok, next := step(state.(register), input.(Operation))
		return ok, next
	},
	DescribeOperation: func(input, _ any) string { return input.(Operation).String() },
}

// step reports whether the operation can have had its result on a register, and
// returns the register after it. An unknown operation that never takes effect
// counts as one that takes effect after all others.
func step(r register, o Operation) (bool, register) {
	put := register{value: o.Value, revision: o.Revision}
	if o.Unknown {
		put.revision = 0
	}
	switch o.Kind {
	case Get:
		return o.Seen == r.value && (o.Seen == "" || r.revision == 0 || o.SeenAt == r.revision), r
	case Put:
		return true, put
	case Delete:
		return o.Unknown || o.Done == (r.value != ""), register{}
	case Increment:
		return o.Unknown || o.Count == r.count+1, register{count: r.count + 1}
	default:
		holds := r.value == o.Old
		if holds {
			return o.Unknown || o.Done, put
		}
		return o.Unknown || !o.Done, r
	}
}

// Check returns an error if the history is not linearizable, or if that takes
// longer than limit to find out.
func Check(history []Operation, limit time.Duration) error {
	var operations []porcupine.Operation
	for _, o := range history {
		if o.Unknown && o.Kind == Get {
			continue // no result and no effect
		}
		end := int64(o.Return)
		if o.Unknown {
			end = math.MaxInt64
		}
		operations = append(operations, porcupine.Operation{ClientId: o.Client, Input: o, Call: int64(o.Call), Return: end})
	}
	switch porcupine.CheckOperationsTimeout(model, operations, limit) {
	case porcupine.Illegal:
		for _, part := range model.Partition(operations) {
			if porcupine.CheckOperationsTimeout(model, part, limit) == porcupine.Illegal {
				key := part[0].Input.(Operation).Key
				return fmt.Errorf("the history of key %q is not linearizable:%s", key, tail(part))
			}
		}
		return fmt.Errorf("the history is not linearizable")
	case porcupine.Unknown:
		return fmt.Errorf("the history of %d operations could not be checked in %v", len(operations), limit)
	}
	return nil
}

// tail prints the last operations of the shortest prefix of a history that is not
// linearizable.
func tail(part []porcupine.Operation) string {
	slices.SortFunc(part, func(a, b porcupine.Operation) int { return int(a.Call - b.Call) })
	low, high := 1, len(part)
	for low < high {
		if middle := (low + high) / 2; porcupine.CheckOperations(model, part[:middle]) {
			low = middle + 1
		} else {
			high = middle
		}
	}
	var text string
	for _, o := range part[max(0, low-20):low] {
		text += "\n\t" + o.Input.(Operation).String()
	}
	return text
}

// Order returns an error if a revision decreases. An operation that was called
// after another one had returned must not return a lower revision. A write must
// return a higher one, and no two writes the same.
func Order(history []Operation) error {
	var known []Operation
	owner := map[int64]Operation{}
	for _, o := range history {
		if o.Unknown {
			continue
		}
		known = append(known, o)
		if o.writes() {
			if other, twice := owner[o.Revision]; twice {
				return fmt.Errorf("two writes have revision %d:\n\t%v\n\t%v", o.Revision, other, o)
			}
			owner[o.Revision] = o
		}
	}
	calls := slices.Clone(known)
	slices.SortFunc(calls, func(a, b Operation) int { return int(a.Call - b.Call) })
	slices.SortFunc(known, func(a, b Operation) int { return int(a.Return - b.Return) })

	var newest Operation // of those that have returned
	returned := 0
	for _, o := range calls {
		for ; returned < len(known) && known[returned].Return < o.Call; returned++ {
			if known[returned].Revision > newest.Revision {
				newest = known[returned]
			}
		}
		if o.Revision < newest.Revision || o.writes() && o.Revision == newest.Revision {
			return fmt.Errorf("the revision decreased:\n\t%v\n\t%v", newest, o)
		}
	}
	return nil
}
