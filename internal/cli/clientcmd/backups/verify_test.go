package backups

import (
	"crypto/sha256"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/backup/archive"
	_ "github.com/kvorum/kvorum/internal/testenv"
)

func TestVerify_ReadsTheReplacementOfAFileOfChanges(t *testing.T) {
	page := make([]byte, 4096)
	sum := sha256.Sum256(page)
	valid, damaged := string(page)+string(sum[:]), string(page)+string(page[:len(sum)])

	for replacement, want := range map[string]string{valid: "", damaged: "1 of 2 files are damaged"} {
		o := archive.Options{Location: t.TempDir()}
		server, err := archive.Open(o)
		if err != nil {
			t.Fatal(err)
		}
		save := func(after, revision int64, content string) archive.Backup {
			b := archive.Backup{Time: time.Unix(1e9+revision, 0), After: after, Revision: revision}
			b, err := server.Save(t.Context(), b, func(w io.Writer) error {
				_, err := io.WriteString(w, content)
				return err
			})
			if err != nil {
				t.Error(err)
			}
			return b
		}
		save(0, 2, valid)
		old := save(2, 3, valid)
		replace := sync.OnceFunc(func() {
			save(2, 4, replacement)
			if err := server.Delete(t.Context(), old); err != nil {
				t.Error(err)
			}
		})
		o.Progress = func(int64, int64) { replace() }

		var out strings.Builder
		cmd := new(cobra.Command)
		cmd.SetContext(t.Context())
		cmd.SetOut(&out)
		got := ""
		if err := verifyArchive(cmd, o, "", new(verified)); err != nil {
			got = err.Error()
		}
		if got != want || strings.Count(out.String(), "complete and undamaged") != 1 {
			t.Errorf("got the error %q, want %q and one line for the backup:\n%s", got, want, &out)
		}
	}
}
