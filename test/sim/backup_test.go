//go:build process

package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/etcdsnapshot"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// backUpRepeatedly backs up a random member after a random pause, and repeats that.
func (w *world) backUpRepeatedly() {
	w.after(w.nemesis.duration(8), func() {
		if m := w.members[w.fate.IntN(len(w.members))]; m.up && !m.paused {
			m.backUp()
		}
		w.backUpRepeatedly()
	})
}

// backUp writes a backup. Unless that fails, it compares the content with the model.
func (m *member) backUp() {
	w, v := m.w, m.state.View()
	if v.Index < 2 {
		return
	}
	file, err := writeBackup(m.state)
	if err != nil {
		m.readFailed("backup", err)
		w.mark("backup of a damaged engine failed")
		return
	}
	got := backupContent{compacted: -1}
	f, err := etcdfile.Open(bytes.NewReader(file), int64(len(file)))
	if err == nil {
		err = etcdsnapshot.Load(context.Background(), f, &got)
	}
	if err == nil {
		err = got.compare(w.oracle.model, v)
	}
	if err != nil {
		w.fail("the backup of %v at index %d: %v", m, v.Index, err)
	}
	w.oracle.checkView(m)
	if uint64(v.Index) == w.oracle.last() {
		w.oracle.checkLeases(m)
	}
	if m.engine.hasLied() {
		w.mark("backup of a damaged engine is intact")
	}
}

func writeBackup(machine *state.Machine) ([]byte, error) {
	s, err := machine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer s.Close()
	writer, err := etcdsnapshot.NewWriter(context.Background(), s)
	if err != nil {
		return nil, err
	}
	var file bytes.Buffer
	_, err = writer.WriteTo(&file)
	return file.Bytes(), err
}

// backupContent is the etcdsnapshot.Target that collects what a file contains.
type backupContent struct {
	changes   []*mvccpb.KeyValue
	compacted state.Revision
	leases    [][2]int64 // ID and TTL
	accounts  string
}

func (c *backupContent) Add(r *state.Record) error {
	c.changes = append(c.changes, &mvccpb.KeyValue{
		Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value), CreateRevision: int64(r.Create), ModRevision: int64(r.Revision),
		Version: r.Version, Lease: r.Lease,
	})
	return nil
}

func (c *backupContent) AddLease(l state.Lease) error {
	c.leases = append(c.leases, [2]int64{int64(l.ID), l.Granted})
	return nil
}

func (c *backupContent) SetUsers(enabled bool, revision uint64, users []state.User, roles []state.Role) error {
	c.accounts = fmt.Sprint(enabled, revision)
	for _, u := range users {
		c.accounts += fmt.Sprint(" ", u.Name, u.PasswordHash, u.Roles)
	}
	for _, r := range roles {
		c.accounts += fmt.Sprint(" ", r.Message(), r.Guest)
	}
	return nil
}

func (c *backupContent) Skip(at state.Revision) error {
	return fmt.Errorf("revision %d is missing", at)
}

func (c *backupContent) Compact(at state.Revision) error {
	c.compacted = at
	return nil
}

// compare compares the history with that of the model, and everything else with the view that was backed up.
func (c *backupContent) compare(model *model, v *state.View) error {
	rest := c.changes
	for _, change := range model.changes {
		kv := change.kv
		if kv.ModRevision > int64(v.Revision) {
			break
		}
		if len(rest) > 0 && samePair(rest[0], kv) {
			rest = rest[1:]
		} else if kv.ModRevision > int64(v.Compacted) || model.get(string(kv.Key), int64(v.Compacted)) == kv {
			return fmt.Errorf("it lacks %v", kv)
		}
	}
	if len(rest) > 0 {
		return fmt.Errorf("it has %v", rest[0])
	}

	want, users := backupContent{compacted: v.Compacted}, v.Users()
	for l := range v.Leases() {
		_ = want.AddLease(l)
	}
	if users.Revision() > 1 {
		_ = want.SetUsers(users.Enabled(), uint64(users.Revision()), users.Users(), users.Roles())
	}
	if c.compacted != want.compacted || !slices.Equal(c.leases, want.leases) || c.accounts != want.accounts {
		c.changes = nil
		return fmt.Errorf("it has %+v, expected %+v", *c, want)
	}
	return nil
}

func samePair(a, b *mvccpb.KeyValue) bool {
	return bytes.Equal(a.Key, b.Key) && bytes.Equal(a.Value, b.Value) && a.CreateRevision == b.CreateRevision &&
		a.ModRevision == b.ModRevision && a.Version == b.Version && a.Lease == b.Lease
}
