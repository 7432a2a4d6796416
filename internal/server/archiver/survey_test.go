package archiver

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/kvorum/kvorum/internal/backup/archive"
)

// A backup must settle within four minutes, but not before every member with the same directory can have reported it.
func TestSurvey_SettlesABackupAfterOthersHaveSeenIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, err := archive.Open(archive.Options{Location: t.TempDir()})
		if err != nil {
			t.Fatal(err)
		}
		var s survey
		go s.run(t.Context(), a)
		time.Sleep(surveyInterval - time.Second)
		b, err := a.Save(t.Context(), archive.Backup{Time: time.Now(), Revision: 1}, func(io.Writer) error { return nil })
		if err != nil {
			t.Fatal(err)
		}

		const directoryCache = time.Minute
		time.Sleep(surveyAgeMax + directoryCache)
		if seen := s.result(); !seen.Known || !seen.Newest.Equal(b.Time) || !seen.Settled.IsZero() {
			t.Errorf("too early: %+v", seen)
		}
		time.Sleep(4*time.Minute - time.Since(b.Time))
		if seen := s.result(); !seen.Settled.Equal(b.Time) {
			t.Errorf("after four minutes: %+v", seen)
		}
	})
}
