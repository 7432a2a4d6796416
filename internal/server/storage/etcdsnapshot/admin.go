package etcdsnapshot

import (
	"fmt"
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// adminBucket contains the administrative records: kind | 0 | name -> value.
const adminBucket = "kvorumAdmin"

// AdminTarget is a UsersTarget that also receives the administrative records, after the users.
type AdminTarget interface {
	SetAdminRecords([]state.AdminRecord) error
}

// withoutUnused omits adminBucket if it would be empty, so that earlier versions write the same file of that state.
func (c *content) withoutUnused(buckets []etcdfile.Bucket) []etcdfile.Bucket {
	if len(c.users.AllRecords()) > 0 {
		return buckets
	}
	return slices.DeleteFunc(buckets, func(b etcdfile.Bucket) bool { return b.Name == adminBucket })
}

func (c *content) adminRecords(visit visitor) error {
	for _, r := range c.users.AllRecords() {
		if err := visit([]byte(r.Kind+"\x00"+r.Name), []byte(r.Value)); err != nil {
			return err
		}
	}
	return nil
}

// loadAdminRecords passes the records of a file to a target, if there are any and the target accepts them.
func loadAdminRecords(f *etcdfile.File, to UsersTarget) error {
	var records []state.AdminRecord
	err := f.Pairs(adminBucket, func(key, value []byte) error {
		kind, name, ok := strings.Cut(string(key), "\x00")
		if !ok {
			return fmt.Errorf("%w: administrative record %.50q", etcdfile.ErrDamaged, key)
		}
		records = append(records, state.AdminRecord{Kind: kind, Name: name, Value: string(value)})
		return nil
	})
	if target, ok := to.(AdminTarget); ok && err == nil && len(records) > 0 {
		return target.SetAdminRecords(records)
	}
	return err
}
