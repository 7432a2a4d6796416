package archive

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

func TestBucket_ToleratesQuirksOfServers(t *testing.T) {
	testenv.Parallel(t)
	server := s3server.New(t)
	regular := func(w http.ResponseWriter, r *http.Request) []byte {
		recorded := httptest.NewRecorder()
		server.Files().ServeHTTP(recorded, r)
		maps.Copy(w.Header(), recorded.Header())
		return recorded.Body.Bytes()
	}
	var cut, completed atomic.Bool
	for name, filter := range map[string]s3server.Filter{
		"other date formats": func(w http.ResponseWriter, r *http.Request) bool {
			body := regular(w, r)
			w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 UTC")
			_, _ = w.Write(bytes.ReplaceAll(body, []byte("Z</LastModified>"), []byte("+0000</LastModified>")))
			return true
		},
		"the region only in GetBucketLocation": func(w http.ResponseWriter, r *http.Request) bool {
			if r.URL.Query().Has("location") {
				fmt.Fprint(w, "<LocationConstraint>cellar</LocationConstraint>")
				return true
			}
			return !strings.Contains(r.Header.Get("Authorization"), "/cellar/") &&
				refuse(w, http.StatusForbidden, "SignatureDoesNotMatch", "")
		},
		"Range is ignored": func(w http.ResponseWriter, r *http.Request) bool {
			r.Header.Del("Range")
			if r.Method != http.MethodGet || cut.Swap(true) {
				return false
			}
			_, _ = w.Write(regular(w, r)[:100_000])
			return true
		},
		"the response to a completion is lost": func(w http.ResponseWriter, r *http.Request) bool {
			if !isCompletion(r) || completed.Swap(true) {
				return false
			}
			regular(w, r)
			return refuse(w, http.StatusGatewayTimeout, "", "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			server.Filter(filter)
			b := open(t, Options{Location: strings.TrimSuffix(server.Location, "&region=us-east-1")}).store
			want := noise(singleBytes)
			must(t, b.put(t.Context(), name, bytes.NewReader(want)))
			file, err := b.get(t.Context(), name)
			must(t, err)
			defer file.Close()
			if got, err := io.ReadAll(io.LimitReader(file, 2*singleBytes)); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%d bytes differ from the file: %v", len(got), err)
			}
			if sizes, err := b.list(t.Context(), ""); sizes[name] != singleBytes {
				t.Errorf("the list is %v, %v", sizes, err)
			}
		})
	}
}
