package state

import (
	"iter"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/server/storage/state/internal/auth"
)

// AdminRecord is a replicated administrative record, such as a quota or a revoked certificate. The package that
// defines a kind validates and decodes its values.
//
// Records are stored with the users and roles, and a change increments the revision of those. So SameUsers detects it,
// open watches are checked again, and backups and following clusters pick it up as they do a new user.
type AdminRecord = auth.Record

// DamagedBackupKind is the kind of the records that name damaged backups. Unlike the other kinds, it restricts no access.
const DamagedBackupKind = "damaged-backup"

// AdminRecord returns the value of a record.
func (v *View) AdminRecord(kind, name string) (value string, ok bool) {
	return v.auth.Record(kind, name)
}

// AdminRecords yields the names and values of the records of a kind, sorted by name.
func (v *View) AdminRecords(kind string) iter.Seq2[string, string] { return v.auth.Records(kind) }

// SetAdminRecord returns the request of an Administer command that adds or replaces one record.
func SetAdminRecord(kind, name string, value []byte) *commandpb.AdminRequest {
	return &commandpb.AdminRequest{Set: []*commandpb.AdminRecord{{Kind: kind, Name: []byte(name), Value: value}}}
}

// DeleteAdminRecord returns the request of an Administer command that deletes one record, if it exists.
func DeleteAdminRecord(kind, name string) *commandpb.AdminRequest {
	return &commandpb.AdminRequest{Delete: []*commandpb.AdminRecord{{Kind: kind, Name: []byte(name)}}}
}

func adminRecordsOf(messages []*commandpb.AdminRecord) (records []AdminRecord) {
	for _, m := range messages {
		records = append(records, AdminRecord{Kind: m.GetKind(), Name: string(m.GetName()), Value: string(m.GetValue())})
	}
	return records
}

func (b *batch) administer(q *commandpb.AdminRequest) (Outcome, error) {
	change := b.next.auth.Begin()
	for _, r := range adminRecordsOf(q.Delete) {
		change.DeleteRecord(r.Kind, r.Name)
	}
	for _, r := range adminRecordsOf(q.Set) {
		if r.Kind == auth.SuspendedKind && r.Name == auth.Root {
			return refuse(fault.RootSuspended), nil
		}
		if f := change.SetRecord(r); f != nil {
			return refuse(f), nil
		}
	}
	if f := checkQuotas(change.Records(quotaKind)); f != nil {
		return refuse(f), nil
	}

	b.next.auth = change.Done(&b.rows)

	return Outcome{}, nil
}

// SetAdminRecords sets all administrative records.
func (l *Loader) SetAdminRecords(records []AdminRecord) error {
	b, err := l.begin()
	if err != nil {
		return err
	}
	change := b.next.auth.Begin()
	if f := change.ReplaceRecords(records); f != nil {
		return l.fail(f)
	}
	b.next.auth = change.Done(&b.rows)
	return nil
}
