package archiver_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/kvorum/kvorum/internal/backup/archive"
	"github.com/kvorum/kvorum/internal/server/archiver"
	"github.com/kvorum/kvorum/internal/server/storage/state"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

func TestArchiver_ReplacesADamagedBackup(t *testing.T) {
	t.Parallel()
	dir, ctx := t.TempDir(), t.Context()
	a, member := open(t, dir), withoutID(t, 3, "v")
	for i := range 8 {
		member.put(t, strings.Repeat(string(rune('a'+i)), 1<<20))
	}
	backups := run(t, archiver.Options{Archive: open(t, dir), Pieces: true}, member)
	first := awaitBackup(t, a, 3)

	// A backup reads the oldest piece anyway, so damage the newest. It keeps its size.
	pieces, err := filepath.Glob(filepath.Join(dir, "pieces", "*"))
	must(t, err)
	piece := slices.Max(pieces)
	intact, err := os.ReadFile(piece)
	must(t, err)
	must(t, os.WriteFile(piece, make([]byte, len(intact)), 0o600))

	interrupted, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := backups.Verify(interrupted, first.ID()); err == nil || len(backups.Damaged()) > 0 {
		t.Errorf("an interrupted verification returns %v, and records %q", err, backups.Damaged())
	}
	if b, err := backups.Verify(ctx, first.ID()); err != nil || !b.Recorded {
		t.Fatalf("the verification returns %+v, %v", b, err)
	}
	var next archive.Backup
	wait.For(t, "a new backup", func() bool { next = awaitBackup(t, a, 3); return next.ID() != first.ID() })
	must(t, a.Check(ctx, next))
	if list, err := backups.List(ctx); err != nil || len(list) != 2 || list[0].Damage != "" || list[1].Damage == "" {
		t.Errorf("the list is %+v, %v", list, err)
	}

	must(t, os.WriteFile(piece, intact, 0o600))
	_, err = backups.Save(ctx)
	must(t, err)
	wait.For(t, "the repair to be noticed", func() bool { return len(backups.Damaged()) == 0 })
}

// The record is a sample of the stored format.
func TestArchiver_ForgetsTheDamageOfADeletedBackup(t *testing.T) {
	t.Parallel()
	const id, record = "20261222T151626.123Z-r4711", `{"found":"2026-01-01T00:00:00Z","error":"it does not match its checksum"}`
	dir, member := t.TempDir(), withoutID(t, 3, "v")
	command, err := state.Command{
		Kind: state.Administer, Principal: state.Cluster, Request: state.SetAdminRecord("damaged-backup", id, []byte(record)),
	}.Append(nil)
	must(t, err)
	_, err = member.Propose(t.Context(), command)
	must(t, err)

	listed := t.TempDir()
	for _, name := range []string{id + ".db.zst", id + ".db.zst.sha256"} {
		must(t, os.WriteFile(filepath.Join(listed, name), nil, 0o600))
	}
	idle := archiver.Backups{Archiver: archiver.New(archiver.Options{Archive: open(t, listed)}), Member: member}
	if list, err := idle.List(t.Context()); err != nil || len(list) != 1 || list[0].Damage != "it does not match its checksum" {
		t.Errorf("the list is %+v, %v", list, err)
	}

	backups := run(t, archiver.Options{Archive: open(t, dir)}, member)
	wait.For(t, "the record to be deleted", func() bool { return len(backups.Damaged()) == 0 })
}

func TestArchiver_AddsNothingUnencryptedToEncryptedBackups(t *testing.T) {
	t.Parallel()
	//lint:ignore SA1019 Users have X25519 keys.
	key, err := age.GenerateX25519Identity()
	must(t, err)
	dir, member := t.TempDir(), withoutID(t, 3, "v")
	encrypted, err := archive.Open(archive.Options{Location: dir, Recipients: []string{key.Recipient().String()}})
	must(t, err)
	run(t, archiver.Options{Archive: encrypted}, member)
	awaitBackup(t, encrypted, 3)

	member.put(t, "secret")
	for _, changes := range []time.Duration{0, 10 * time.Millisecond} {
		plain := run(t, archiver.Options{Archive: open(t, dir), Changes: changes}, member)
		wait.For(t, "the failure", func() bool { return strings.Contains(plain.Last().Error, "no --backup-recipients") })
	}
	if files, _ := filepath.Glob(filepath.Join(dir, "*.zst")); len(files) > 0 {
		t.Errorf("unencrypted files: %q", files)
	}
}
