package member

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/kvorum/kvorum/internal/base/yield"
)

func TestPacedFS_PausesFlushesOnlyIfTheyKeepUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := &pacedFS{FS: vfs.NewMem(), pacer: new(yield.Pacer)}
		for _, c := range []struct {
			category    vfs.DiskWriteCategory
			idle, pause time.Duration
		}{
			{flushCategory, 0, 0},
			{flushCategory, 80 * time.Millisecond, 40 * time.Millisecond},
			{flushCategory, 0, 0},
			{flushCategory, time.Hour, 248 * time.Millisecond},
			{compactionCategory, 0, 400 * time.Millisecond},
			{vfs.WriteCategoryUnspecified, time.Hour, 0},
		} {
			time.Sleep(c.idle)
			began := time.Now()
			f, err := fs.Create("file", c.category)
			if err != nil {
				t.Fatal(err)
			}
			step := make([]byte, yield.StepBytes)
			for range 100 {
				for range 20 {
					fs.pacer.Observe(time.Second, time.Now())
				}
				if _, err := f.Write(step); err != nil {
					t.Fatal(err)
				}
			}
			if err := f.Close(); err != nil || time.Since(began) != c.pause {
				t.Errorf("%+v: paused for %v; %v", c, time.Since(began), err)
			}
		}
	})
}
