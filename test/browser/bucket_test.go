package browser

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"filippo.io/age"
	"github.com/chromedp/chromedp"

	"github.com/kvorum/kvorum/internal/testenv/s3server"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestBackups_AreEncryptedInABucket(t *testing.T) {
	identity, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	bucket := s3server.New(t)
	cluster := kvorumtest.Start(t, 1, "--backup-to="+bucket.Location, "--backup-recipients="+identity.Recipient().String())
	put(t, cluster.Client(), "/config/colour", "blue")
	p := open(t, cluster.Endpoints()[0], "#/backups")
	p.sees("s3://backups/cluster")
	p.sees("encrypted Verify")
	p.click("Back up now")
	p.sees("Saved and verified")
	p.click("Verify")
	p.sees("Verified now")

	// The members have only the public key, so each restore needs the private one.
	for _, button := range []string{"Restore the newest state", "Restore …"} {
		p.click(button)
		for _, way := range []string{"The whole cluster", "A copy to inspect"} {
			p.await(way, "(e => !!e && (e.click(), true))([...document.querySelectorAll('dialog b')].find(e => e.innerText === "+quote(way)+"))")
			p.await("the command", `/kvorum restore '?s3:\S+ --identity KEY_FILE/.test(document.querySelector('dialog').innerText)`)
		}
		p.click("Close")
	}

	// After a compaction, a folder comes from the backup.
	p.click("Restore …")
	p.sees("Open the store as it was")
	if _, err := cluster.Client().Compact(t.Context(), put(t, cluster.Client(), "/config/colour", "red")); err != nil {
		t.Fatal(err)
	}
	p.await("the command", `/restore-prefix FOLDER\/ --backup \S+ --identity KEY_FILE --at=\d+ --endpoints=/.test(document.body.innerText)`)
	p.click("Close")

	// From now on, the bucket changes the last byte of each encrypted file that it returns.
	bucket.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet || !strings.HasSuffix(r.URL.Path, ".age") {
			return false
		}
		stored := httptest.NewRecorder()
		bucket.Files().ServeHTTP(stored, r)
		body := stored.Body.Bytes()
		if stored.Code < 300 && len(body) > 0 {
			body[len(body)-1]++
		}
		w.WriteHeader(stored.Code)
		_, _ = w.Write(body)
		return true
	})
	p.click("Verify")
	p.sees("Damaged")
	p.do(chromedp.Reload())
	p.sees("Damaged")
}
