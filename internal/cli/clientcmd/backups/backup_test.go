package backups

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/backup/etcdfile"
)

func TestBackupNow_HasTheTimeOfTheServer(t *testing.T) {
	const taken = 1_600_000_000_123
	w, err := etcdfile.NewWriter([]etcdfile.Bucket{{Name: etcdfile.FormatBucket, Pairs: func(visit func(key, value []byte) error) error {
		return visit(etcdfile.TakenKey, binary.BigEndian.AppendUint64(nil, taken))
	}}})
	if err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if _, err := w.WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	content, err := etcdfile.Open(bytes.NewReader(file.Bytes()), int64(file.Len()))
	if err != nil {
		t.Fatal(err)
	}
	b := archive.Backup{Time: time.Now()}
	if _, err := describe(content, &b); err != nil || b.Time.UnixMilli() != taken {
		t.Errorf("the backup is of %v, %v", b.Time, err)
	}
}
