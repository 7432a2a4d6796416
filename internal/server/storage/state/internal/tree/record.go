package tree

import "github.com/kvorum/kvorum/internal/server/storage/state/internal/mvcc"

// Record returns a record that recreates the node, without its children.
func (n *Node) Record() mvcc.Record {
	stored := note{action: actionOf(ActionSet), dir: n.Dir, path: len(n.Path), deadline: n.Deadline}
	if n.Created != n.Modified {
		stored.created = n.Created
	}
	key := n.Path
	if n.Dir {
		key += "/"
	}
	return mvcc.Record{
		Revision: n.Modified, Key: []byte(key), Value: []byte(n.Value),
		Create: n.Modified, Version: 1, Note: []byte(stored.encode()),
	}
}
