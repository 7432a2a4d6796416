// Package s3server runs an S3-compatible server for tests.
package s3server

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	_ "github.com/kvorum/kvorum/internal/testenv" // removes the caller's variables before init runs
)

// variables configure the clients of a Server.
var variables = map[string]string{"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_EC2_METADATA_DISABLED": "true"}

// A parallel test cannot set variables, so the whole test binary has them.
func init() {
	for name, value := range variables {
		if _, isSet := os.LookupEnv(name); !isSet && testing.Testing() {
			os.Setenv(name, value)
		}
	}
}

// Bucket is a bucket on a server of its own.
type Bucket struct {
	// Location is an URL for archives: s3://BUCKET/PREFIX?endpoint=URL&region=REGION
	Location string

	files   http.Handler
	filter  atomic.Pointer[Filter]
	refused atomic.Pointer[[]string]      // methods
	release atomic.Pointer[chan struct{}] // closed when uploads hang no longer; nil: they do not hang
	hanging atomic.Int32
}

// Filter answers a request, or returns false if the server is to answer it.
type Filter func(http.ResponseWriter, *http.Request) bool

// New runs a server until the test ends. It sets the credentials in the environment, so that no client looks for others.
func New(t *testing.T) *Bucket {
	t.Helper()
	for name, value := range variables {
		if os.Getenv(name) != value {
			t.Setenv(name, value)
		}
	}
	backend := s3mem.New()
	if err := backend.CreateBucket("backups"); err != nil {
		t.Fatal(err)
	}
	b := new(Bucket)
	b.Refuse()
	b.files = gofakes3.New(backend, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if filter := b.filter.Load(); filter != nil && (*filter)(w, r) {
			return
		}
		if slices.Contains(*b.refused.Load(), r.Method) {
			http.Error(w, "refused", http.StatusBadGateway)
			return
		}
		if release := b.release.Load(); release != nil && r.Method == http.MethodPut {
			b.hanging.Add(1)
			// The context ends with the connection only once the body was read.
			if _, err := io.Copy(io.Discard, r.Body); err == nil {
				select {
				case <-r.Context().Done():
				case <-*release:
				}
			}
			panic(http.ErrAbortHandler) // breaks the connection
		}
		b.files.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	b.Location = "s3://backups/cluster?endpoint=" + s.URL + "&region=us-east-1"
	return b
}

// Filter lets a function see each request first, from now on.
func (b *Bucket) Filter(f Filter) { b.filter.Store(&f) }

// Files answers requests without a filter.
func (b *Bucket) Files() http.Handler { return b.files }

// Refuse lets the server refuse all requests with one of the methods, from now on.
func (b *Bucket) Refuse(methods ...string) { b.refused.Store(&methods) }

// Hang lets uploads wait until their client gives up, or ends that: then the connections of those that wait
// break.
func (b *Bucket) Hang(on bool) {
	if on {
		release := make(chan struct{})
		b.release.Store(&release)
	} else if release := b.release.Swap(nil); release != nil {
		close(*release)
	}
}

// Hanging returns the number of uploads that had to wait.
func (b *Bucket) Hanging() int { return int(b.hanging.Load()) }
