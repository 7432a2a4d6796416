package restore_test

import (
	"crypto/rand"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/server/restore"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

// brokenResponse ends the connection after some bytes.
type brokenResponse struct {
	http.ResponseWriter
	left int
}

func (r *brokenResponse) Write(b []byte) (int, error) {
	if r.left -= len(b); r.left < 0 {
		panic(http.ErrAbortHandler)
	}
	return r.ResponseWriter.Write(b)
}

func TestFromArchive_ReadsAgainAfterHalfABackup(t *testing.T) {
	testenv.Parallel(t)
	bucket := s3server.New(t)
	s := start(t, kvorum.Config{Temporary: true})
	value := make([]byte, 1<<20)
	rand.Read(value) // cannot be compressed
	_, err := s.Client().Put(t.Context(), "large", string(value))
	must(t, err)
	addBackup(t, archiveIn(t, bucket.Location), s.Client(), noon, put(t, s.Client(), "a"))

	var requests atomic.Int32
	bucket.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasSuffix(r.URL.Path, ".db.zst") {
			return false
		}
		switch requests.Add(1) {
		case 1:
			bucket.Files().ServeHTTP(&brokenResponse{w, 1 << 19}, r)
		case 2: // for the rest
			w.WriteHeader(http.StatusForbidden)
		default:
			return false
		}
		return true
	})
	if _, err := restore.FromArchive(t.Context(), fromArchive(bucket.Location, t.TempDir())); err != nil || requests.Load() != 3 {
		t.Errorf("after %d requests: %v", requests.Load(), err)
	}
}

// The bucket fails in the middle of a full backup, and recovers only after the client has given up a listing.
func TestFromArchive_OutlastsAnOutage(t *testing.T) {
	testenv.Full(t)
	bucket := s3server.New(t)
	s := start(t, kvorum.Config{Temporary: true})
	addBackup(t, archiveIn(t, bucket.Location), s.Client(), noon, put(t, s.Client(), "a"))

	const sdkAttempts = 3
	var failing atomic.Bool
	var lists atomic.Int32
	bucket.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		switch {
		case lists.Load() > sdkAttempts:
			return false
		case strings.HasSuffix(r.URL.Path, ".db.zst"):
			failing.Store(true)
		case !failing.Load():
			return false
		case r.URL.Query().Has("list-type"):
			lists.Add(1)
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	})
	if _, err := restore.FromArchive(t.Context(), fromArchive(bucket.Location, t.TempDir())); err != nil || !failing.Load() {
		t.Errorf("the bucket has failed: %t; the restore returns %v", failing.Load(), err)
	}
}

func TestFromArchive_ReportsTheTimeOfARevisionAndReadsTheBackupOnce(t *testing.T) {
	testenv.Full(t)
	bucket := s3server.New(t)
	s := start(t, kvorum.Config{Temporary: true, Flags: []string{"--backup-to=" + bucket.Location, "--backup-changes-interval=1s"}})
	a := archiveIn(t, bucket.Location)
	awaitSaved(t, a, 1)
	o := fromArchive(bucket.Location, t.TempDir())
	before := time.Now().Truncate(time.Millisecond)
	o.Revision = put(t, s.Client(), "a")
	awaitSaved(t, a, put(t, s.Client(), "b"))
	after := awaitSaved(t, a, put(t, s.Client(), "c")).Latest().Time
	awaitSaved(t, a, put(t, s.Client(), "d")) // replaces the file with the revision
	must(t, s.Close())

	var backups, changes atomic.Int32
	bucket.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, ".db.zst") {
			backups.Add(1)
		}
		replaced := strings.HasSuffix(r.URL.Path, ".changes.zst") && changes.Add(1) == 1
		if replaced {
			w.WriteHeader(http.StatusNotFound)
		}
		return replaced
	})
	r, err := restore.FromArchive(t.Context(), o)
	must(t, err)
	if r.Time.Before(before) || r.Time.After(after) {
		t.Errorf("the time is %v, want one from %v to %v", r.Time, before, after)
	}
	if backups.Load() != 1 {
		t.Errorf("the backup was read %d times", backups.Load())
	}
}
