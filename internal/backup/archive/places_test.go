package archive

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

// TestMain lets a run fail if a client dials an address that is not of this machine: such requests go to a proxy.
func TestMain(m *testing.M) {
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	var dialled atomic.Bool
	go func() {
		for {
			c, err := proxy.Accept()
			if err != nil {
				return
			}
			dialled.Store(true)
			c.Close()
		}
	}()
	os.Setenv("HTTP_PROXY", "http://"+proxy.Addr().String())
	os.Setenv("HTTPS_PROXY", "http://"+proxy.Addr().String())
	code := m.Run()
	if dialled.Load() {
		fmt.Fprintln(os.Stderr, "a test has dialled an address of another machine")
		code = 1
	}
	os.Exit(code)
}

func refuse(w http.ResponseWriter, status int, code, more string) bool {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>no</Message>%s</Error>", code, more)
	return true
}

// saveAndRead saves backups that need one request and several, and compares them.
func saveAndRead(t *testing.T, location string) {
	t.Helper()
	a := open(t, Options{Location: location})
	for i, size := range []int{1000, partBytes + 1000} {
		content := noise(size)
		b := save(t, a, noon, int64(i+1), content)
		var got bytes.Buffer
		must(t, a.Read(t.Context(), b, &got))
		if !bytes.Equal(got.Bytes(), content) {
			t.Errorf("a backup of %d bytes has changed", size)
		}
	}
}

func TestBucket_RetriesRequestsThatABusyServerRejects(t *testing.T) {
	testenv.Parallel(t)
	server := s3server.New(t)
	refused := map[string]bool{}
	server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		if id := r.Method + r.URL.String(); r.Method == http.MethodPut && !refused[id] {
			refused[id] = true
			_, _ = io.Copy(io.Discard, r.Body)
			return refuse(w, http.StatusServiceUnavailable, "SlowDown", "")
		}
		return false
	})
	saveAndRead(t, server.Location)
	if len(refused) == 0 {
		t.Error("nothing was refused")
	}
}

func TestBucket_SendsTheChecksumsThatObjectLockRequires(t *testing.T) {
	server := s3server.New(t)
	server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		return r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" && refuse(w, http.StatusBadRequest, "InvalidRequest", "")
	})
	saveAndRead(t, server.Location)
}

// As AWS does, the server refuses signatures for another region, and names the right one.
func TestBucket_FindsItsRegionWithoutTheRightToAskForIt(t *testing.T) {
	for _, configured := range []string{"", "us-west-2"} {
		t.Run("configured "+configured, func(t *testing.T) {
			server := s3server.New(t)
			t.Setenv("AWS_REGION", configured)
			server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Query().Has("location") {
					return refuse(w, http.StatusForbidden, "AccessDenied", "")
				}
				w.Header().Set("X-Amz-Bucket-Region", "eu-central-1")
				return !strings.Contains(r.Header.Get("Authorization"), "/eu-central-1/s3/") &&
					refuse(w, http.StatusBadRequest, "AuthorizationHeaderMalformed", "<Region>eu-central-1</Region>")
			})
			location, _, _ := strings.Cut(server.Location, "&region=")
			saveAndRead(t, location)
		})
	}
}

func TestBucket_ContinuesDownloads(t *testing.T) {
	testenv.Parallel(t)
	server := s3server.New(t)
	a := open(t, Options{Location: server.Location})
	content := noise(1 << 20)
	b := save(t, a, noon, 1, content)
	cut := 0
	server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method != http.MethodGet || !strings.HasSuffix(r.URL.Path, b.name()) || cut == 3 {
			return false
		}
		if cut++; cut > 1 && r.Header.Get("Range") == "" {
			t.Error("a download begins again")
		}
		first := 0
		_, _ = fmt.Sscanf(r.Header.Get("Range"), "bytes=%d-", &first)
		w.Header().Set("Content-Length", fmt.Sprint(int(b.Size)-first))
		w.Header().Set("Last-Modified", noon.Format(http.TimeFormat))
		var stored bytes.Buffer
		header := http.Header{}
		server.Files().ServeHTTP(recorder{header, &stored}, r.Clone(r.Context()))
		w.Header().Set("ETag", header.Get("ETag"))
		if r.Header.Get("Range") != "" {
			w.WriteHeader(http.StatusPartialContent)
		}
		_, _ = w.Write(stored.Bytes()[:100_000])
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	var got bytes.Buffer
	must(t, a.Read(t.Context(), b, &got))
	if !bytes.Equal(got.Bytes(), content) || cut != 3 {
		t.Errorf("%d bytes after %d cuts, or they have changed", got.Len(), cut)
	}
}

type recorder struct {
	header http.Header
	body   io.Writer
}

func (r recorder) Header() http.Header         { return r.header }
func (r recorder) Write(b []byte) (int, error) { return r.body.Write(b) }
func (r recorder) WriteHeader(int)             {}

func TestBucket_UsesTheProfilesOfAWS(t *testing.T) {
	server := s3server.New(t)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", filepath.Join(t.TempDir(), "missing"))
	file := filepath.Join(t.TempDir(), "config")
	t.Setenv("AWS_CONFIG_FILE", file)
	t.Setenv("AWS_PROFILE", "backups")
	var signed atomic.Bool
	server.Filter(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.Contains(r.Header.Get("Authorization"), "Credential=from-profile/") {
			signed.Store(true)
		}
		return false
	})

	// A server starts nevertheless, and its backups fail with this text.
	a := open(t, Options{Location: server.Location})
	if _, err := a.List(t.Context()); err == nil || !strings.Contains(err.Error(), "backups") {
		t.Errorf("without the profile: %v", err)
	}
	must(t, os.WriteFile(file, []byte("[profile backups]\nregion = eu-west-3\n"), 0o600))
	if _, err := open(t, Options{Location: server.Location}).List(t.Context()); err == nil || !strings.Contains(err.Error(), "there are no credentials") {
		t.Errorf("without credentials: %v", err)
	}
	must(t, os.WriteFile(file, []byte("[profile backups]\naws_access_key_id = from-profile\naws_secret_access_key = secret\n"), 0o600))
	saveAndRead(t, server.Location)
	if !signed.Load() {
		t.Error("the credentials of the profile were not used")
	}
}

func TestArchive_ListSince(t *testing.T) {
	inEachStore(t, func(t *testing.T, location string) {
		a := open(t, Options{Location: location})
		for i := range 3 {
			save(t, a, noon.Add(time.Duration(i)*time.Hour), int64(i+1), []byte("content"))
		}
		all, err := a.ListSince(t.Context(), noon.Add(time.Hour))
		must(t, err)
		if len(all.Backups) != 2 || all.Backups[0].Revision != 2 {
			t.Errorf("got %v", all.Backups)
		}
	})
}

func TestSteps_AbandonCalls(t *testing.T) {
	s := newSteps()
	s.stallTimeout = 10 * time.Millisecond
	release := make(chan struct{})
	defer close(release)
	for i := range stepsMax + 1 { // the last one does not even begin
		err := s.do(t.Context(), func() error { <-release; return nil })
		if !errors.Is(err, errStalled) {
			t.Fatalf("call %d: %v", i, err)
		}
	}
	if n := len(s.running); n != stepsMax {
		t.Errorf("%d calls are running", n)
	}
}
