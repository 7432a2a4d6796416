package state

import (
	"errors"
	"fmt"
	"slices"
)

// Genesis is the first state of a cluster. It is the same on all initial members.
type Genesis struct {
	Cluster       ClusterID
	Format        uint32 // default 1, which every version supports
	Members       []Member
	Configuration []byte // see Entry.Configuration
	Index         Index  // the first entry that is applied has the next index
	Term          Term
}

// Bootstrap writes the first state into an empty state machine. It is durable when
// Bootstrap returns.
func (m *Machine) Bootstrap(g Genesis) error {
	if m.broken != nil {
		return m.broken
	}
	if err := m.checkEmpty(); err != nil {
		return fmt.Errorf("state: bootstrap: %w", err)
	}
	b := m.begin()
	b.writeGenesis(g)
	if err := b.commit(); err != nil {
		m.broken = err
		return err
	}
	return m.Flush()
}

func (m *Machine) checkEmpty() error {
	switch old := m.View(); {
	case old.Index != 0 || old.Cluster != 0:
		return fmt.Errorf("there is a state of cluster %x at index %d", old.Cluster, old.Index)
	case old.Revision != 1 || old.leases.Len() != 0:
		return errors.New("a Loader has not finished")
	}
	return nil
}

// writeGenesis adds the genesis state to a batch.
func (b *batch) writeGenesis(g Genesis) {
	b.next.Index, b.next.Term = g.Index, g.Term
	b.rows.mix(uint64(g.Index))
	b.next.Cluster = g.Cluster
	b.next.Format = max(firstFormat, g.Format)
	b.rows.Set(identityKey, identity{b.next.Format, g.Cluster}.append(nil))
	b.next.Configuration = slices.Clone(g.Configuration)
	b.rows.Set(configurationKey, g.Configuration)
	for _, member := range g.Members {
		b.next.members = b.next.members.Put(&b.rows, member)
	}
}
