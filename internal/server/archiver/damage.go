package archiver

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// Any member may find a damaged file, but only the leader makes backups, and every member reports to doctor. So the finding is
// replicated, as an administrative record that is named after the file's ID. While such a record exists:
//
//   - a backup is due, unless one has begun since the damage was found;
//   - each backup in pieces verifies all pieces that it reuses, instead of a sample;
//   - doctor and the console report the file.
//
// Once there is a later backup, the leader deletes the records of files that are gone or were repaired. A member records only what it
// has read itself, so it needs to trust no client, and a client's damaged copy of the archive does not count.

const (
	damageTextMax = 1000 // characters of an error that a record keeps
	recordTimeout = 10 * time.Second
)

// damageRecord is the value of a record of the kind state.DamagedBackupKind. It is stored as JSON.
type damageRecord struct {
	Found time.Time `json:"found"`
	Error string    `json:"error"`
}

// damage has the records by the IDs of their files.
type damage map[string]damageRecord

// damageIn returns the records of a cluster. A standby has none: its records are copies, which describe the archive of its source.
func damageIn(v *state.View) damage {
	if v.Following() {
		return nil
	}
	all := damage{}
	for id, value := range v.AdminRecords(state.DamagedBackupKind) {
		var r damageRecord
		_ = json.Unmarshal([]byte(value), &r) // the name alone marks the file as damaged
		all[id] = r
	}
	return all
}

// foundBetween reports whether damage was found after a backup began. A time in the future comes from a member with another
// clock. It counts only once it has passed, because no backup could be later until then.
func (d damage) foundBetween(backup, now time.Time) bool {
	for _, r := range d {
		if r.Found.After(backup) && !r.Found.After(now) {
			return true
		}
	}
	return false
}

// filesWith returns the backup and the file of changes that have an ID. Rarely, both exist.
func filesWith(id string, all archive.Content) []archive.Backup {
	return slices.DeleteFunc(slices.Concat(all.Backups, all.Changes), func(b archive.Backup) bool { return b.ID() != id })
}

// verify returns the damage of some files, or else the error that has prevented their verification.
func (a *Archiver) verify(ctx context.Context, files []archive.Backup) (damaged, err error) {
	for _, b := range files {
		switch _, err := a.o.Archive.Verify(ctx, b); {
		case archive.IsDamage(err):
			return err, nil
		case err != nil:
			return nil, err
		}
	}
	return nil, nil
}

// recordDamage stores the result of a file's verification, unless the cluster has it already. damaged is nil for an intact file.
func (a *Archiver) recordDamage(ctx context.Context, m Member, id string, damaged error) error {
	_, recorded := damageIn(m.View())[id]
	switch {
	case recorded == (damaged != nil):
		return nil
	case recorded:
		return administer(ctx, m, state.DeleteAdminRecord(state.DamagedBackupKind, id))
	}
	a.o.Log.Error("a backup is damaged", "backup", id, "error", damaged)
	value, err := json.Marshal(damageRecord{Found: time.Now().UTC(), Error: fmt.Sprintf("%.*s", damageTextMax, damaged.Error())})
	if err != nil {
		return err
	}
	defer a.checkNow()
	return administer(ctx, m, state.SetAdminRecord(state.DamagedBackupKind, id, value))
}

// forgetDamage deletes the records of files that the archive no longer has. With reread, it also reads the other files, and deletes
// the records of those that were repaired. A failure leaves the record for the next call.
func (a *Archiver) forgetDamage(ctx context.Context, m Member, records damage, all archive.Content, reread bool) {
	for id, r := range records {
		files := filesWith(id, all)
		if r.Found.After(a.known.Time) || (len(files) > 0 && !reread) {
			continue
		}
		damaged, err := a.verify(ctx, files)
		if err == nil {
			err = a.recordDamage(ctx, m, id, damaged)
		}
		if err != nil {
			a.o.Log.Warn("could not update the record of a damaged backup", "backup", id, "error", err)
			return
		}
	}
}

// administer proposes a change of records on the cluster's own authority, since the role system:backup may verify backups.
func administer(ctx context.Context, m Member, q *commandpb.AdminRequest) error {
	command, err := state.Command{Kind: state.Administer, Principal: state.Cluster, Request: q}.Append(nil)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	out, err := m.Propose(ctx, command)
	if err == nil && out.Refusal != nil {
		return out.Refusal
	}
	return err
}
