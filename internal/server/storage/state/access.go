package state

import (
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/tree"
)

// Access is what a principal may do, as of one view. Commands are checked when they
// are applied, and reads against the view that they read from, both by the methods
// below: there is no other place that knows which rights a request needs.
//
// The methods return nil or the refusal that the client receives. The zero Access
// permits everything: authentication is disabled, or the principal is the cluster.
type Access struct {
	incomplete *fault.Fault // refusal of all keys while they are copied from another cluster

	restricted bool
	view       *View
	user       string
	rights     *auth.Rights // nil if the user does not exist
	refusal    *fault.Fault // if set, returned for every request that needs a user
}

// Access returns the access of a principal.
func (v *View) Access(p Principal) Access {
	if p == Cluster {
		return Access{}
	}
	if !v.auth.Enabled() {
		return Access{incomplete: v.incomplete()}
	}
	a := Access{incomplete: v.incomplete(), restricted: true, view: v, user: p.User}
	if p.User == "" {
		a.refusal = fault.UserEmpty
		return a
	}
	a.rights = v.auth.Rights(p.User)
	a.refusal = v.withdrawn(p, a.rights)
	if a.rights != nil && auth.Revision(p.Revision) < a.rights.Since {
		a.refusal = fault.AuthOldRevision
	}
	return a
}

// GuestAccess returns the access of a request of the v2 API without credentials.
func (v *View) GuestAccess() Access {
	if !v.auth.Enabled() {
		return Access{incomplete: v.incomplete()}
	}
	return Access{incomplete: v.incomplete(), restricted: true, view: v, rights: v.auth.GuestRights()}
}

// Unrestricted reports whether every Access permits everything.
func (v *View) Unrestricted() bool { return !v.auth.Enabled() && v.incomplete() == nil }

// UserExists reports whether the principal is a known user.
func (a Access) UserExists() bool { return a.rights != nil }

// User refuses requests without a user, and those of suspended and deleted users. Otherwise
// the owner of a client certificate needs no account here, as in etcd.
func (a Access) User() error {
	if a.refusal != nil {
		return a.refusal
	}
	return nil
}

// Root refuses all users but those with the role root.
func (a Access) Root() error { return a.role(func(*auth.Rights) bool { return false }) }

// Maintain is Root, but permits the role system:maintain too.
func (a Access) Maintain() error { return a.role(func(r *auth.Rights) bool { return r.Maintain }) }

// Backup is Root, but permits the role system:backup too.
func (a Access) Backup() error {
	if a.incomplete != nil {
		return a.incomplete
	}
	return a.role(func(r *auth.Rights) bool { return r.Backup })
}

// Hash is Root, but permits the roles system:backup and system:monitor too.
func (a Access) Hash() error {
	return a.role(func(r *auth.Rights) bool { return r.Backup || r.Monitor })
}

// Alarm permits every user to read alarms, and Maintain to change them.
func (a Access) Alarm(q *pb.AlarmRequest) error {
	if q.Action == pb.AlarmRequest_GET {
		return a.User()
	}
	return a.Maintain()
}

func (a Access) role(other func(*auth.Rights) bool) error {
	switch {
	case !a.restricted:
		return nil
	case a.refusal != nil:
		return a.refusal
	case a.rights == nil:
		return fault.UserNotFound
	case a.rights.Root || other(a.rights):
		return nil
	}
	return fault.PermissionRefused
}

// Self is Root, but permits a user to look at itself.
func (a Access) Self(user string) error {
	if a.restricted && a.refusal == nil && a.rights != nil && a.user == user {
		return nil
	}
	return a.Root()
}

// Holder is Root, but permits a user to look at its own roles.
func (a Access) Holder(role string) error {
	if a.restricted && a.refusal == nil {
		if u, ok := a.view.auth.User(a.user); ok && u.Has(role) {
			return nil
		}
	}
	return a.Root()
}

func (a Access) keys(right auth.Right, key, end []byte) error {
	switch {
	case a.incomplete != nil:
		return a.incomplete
	case !a.restricted:
		return nil
	case a.refusal != nil:
		return a.refusal
	case len(end) == 0 && a.rights.AllowKey(right, key), len(end) > 0 && a.rights.Allow(right, auth.RangeOf(key, end)):
		return nil
	}
	return fault.PermissionRefused
}

// Read refuses a range if the principal may not read every key in it, whether it
// exists or not. It applies to watches, too.
func (a Access) Read(key, end []byte) error { return a.keys(auth.Read, key, end) }

// Readable returns the ranges that the principal may read, in order.
func (a Access) Readable() ([]Span, error) {
	switch {
	case a.incomplete != nil:
		return nil, a.incomplete
	case !a.restricted:
		return []Span{{End: []byte{0}}}, nil
	case a.refusal != nil:
		return nil, a.refusal
	}
	var spans []Span
	for _, r := range a.rights.Readable() {
		key, end := r.Bounds()
		spans = append(spans, Span{Key: key, End: end})
	}
	return spans, nil
}

// ReadWrite is like Read, but requires both read and write permission.
func (a Access) ReadWrite(key, end []byte) error { return a.keys(auth.ReadWrite, key, end) }

// Write is like Read, but requires write permission.
func (a Access) Write(key, end []byte) error { return a.keys(auth.Write, key, end) }

func (a Access) put(p putFields) error {
	if !a.restricted {
		return nil
	}
	right := auth.Write
	if p.prev {
		right = auth.ReadWrite
	}
	if err := a.keys(right, p.key, nil); err != nil {
		return err
	}
	if p.lease != 0 {
		// The owner of a lease decides when its keys are deleted.
		return a.WriteLease(LeaseID(p.lease))
	}
	return nil
}

func (a Access) deleteRange(q *pb.DeleteRangeRequest) error {
	right := auth.Write
	if q.PrevKv {
		right = auth.ReadWrite
	}
	return a.keys(right, q.Key, q.RangeEnd)
}

// Txn refuses a transaction unless the principal may perform all its comparisons and the operations of both branches.
// Checking only the branch that runs would reveal information about keys.
func (a Access) Txn(q *pb.TxnRequest) error {
	if !a.restricted && a.incomplete == nil {
		return nil
	}
	for _, c := range q.GetCompare() {
		if err := a.Read(c.Key, c.RangeEnd); err != nil {
			return err
		}
	}
	for _, branch := range [][]*pb.RequestOp{q.GetSuccess(), q.GetFailure()} {
		for _, op := range branch {
			var err error
			switch op := op.Request.(type) {
			case *pb.RequestOp_RequestRange:
				err = a.Read(op.RequestRange.GetKey(), op.RequestRange.GetRangeEnd())
			case *pb.RequestOp_RequestPut:
				err = a.put(fieldsOf(op.RequestPut))
			case *pb.RequestOp_RequestDeleteRange:
				err = a.deleteRange(op.RequestDeleteRange)
			case *pb.RequestOp_RequestTxn:
				err = a.Txn(op.RequestTxn)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// WriteLease refuses unless the principal may write every key that is attached to a
// lease. A lease without keys is open to every user.
func (a Access) WriteLease(id LeaseID) error { return a.lease(auth.Write, id) }

// ReadLease is like WriteLease, but requires read permission.
func (a Access) ReadLease(id LeaseID) error { return a.lease(auth.Read, id) }

func (a Access) lease(right auth.Right, id LeaseID) error {
	if !a.restricted {
		return nil
	}
	if a.refusal != nil {
		return a.refusal
	}
	return a.leaseKeys(right, id)
}

// ReadPath refuses a request of the v2 API to read a path unless the principal may read
// it as it was sent: /a/ is another key than /a. It is clean except for a slash at the
// end, and the root may be empty. A recursive request needs all that is below, too.
//
// Once the node is read, ReadNode checks it, since the path does not tell what it is.
func (a Access) ReadPath(path string, recursive bool) error {
	return a.path(auth.Read, path, recursive)
}

// WritePath is like ReadPath, but requires write permission. The nodes are checked when the command is applied.
func (a Access) WritePath(path string, recursive bool) error {
	return a.path(auth.Write, path, recursive)
}

func (a Access) path(right auth.Right, path string, recursive bool) error {
	if path == "" {
		return a.keys(right, []byte{0}, []byte{0})
	}
	if err := a.keys(right, []byte(path), nil); err != nil || !recursive {
		return err
	}
	return a.below(right, path)
}

// ReadNode refuses unless the principal may read a node: the file, or everything below
// the directory.
func (a Access) ReadNode(n Node) error {
	if n.Dir {
		return a.below(auth.Read, n.Path)
	}
	return a.Read([]byte(n.Path), nil)
}

func (a Access) below(right auth.Right, path string) error {
	path = strings.TrimSuffix(path, "/")
	return a.keys(right, []byte(path+"/"), []byte(path+"0"))
}

// treeRequest refuses a change of the tree unless the principal may write the node or everything below it. It runs
// before planning, whose errors reveal information about the node. A comparison reveals a file's value, so it requires
// permission on the file itself.
func (a Access) treeRequest(q *TreeRequest) error {
	if q.Op != TreeCompareAndSwap && q.Op != TreeCompareAndDelete && a.below(auth.Write, q.Path) == nil {
		return nil
	}
	return a.keys(auth.Write, []byte(q.Path), nil)
}

// tree refuses a plan unless the principal may write all nodes that it changes. The
// markers of missing directories above the node need no right.
func (a Access) tree(path string, p tree.Plan) error {
	for _, w := range p.Writes {
		if strings.HasSuffix(w.Key, "/") && strings.HasPrefix(path, w.Key) {
			continue
		}
		if err := a.keys(auth.Write, []byte(w.Key), []byte(w.End)); err != nil {
			return err
		}
	}
	return nil
}

// Command refuses a command as it would be refused when it is applied now.
func (a Access) Command(c Command) error {
	if !a.restricted {
		return nil
	}
	switch r := c.Request.(type) {
	case *pb.PutRequest:
		return a.put(fieldsOf(r))
	case *pb.DeleteRangeRequest:
		return a.deleteRange(r)
	case *pb.TxnRequest:
		return a.Txn(r)
	case *pb.LeaseRevokeRequest:
		return a.WriteLease(LeaseID(r.ID))
	case *pb.AlarmRequest:
		return a.Alarm(r)
	}
	if access := kinds[c.Kind].access; access != nil {
		return access(a)
	}
	return fault.PermissionRefused
}
