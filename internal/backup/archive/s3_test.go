package archive

import (
	"bytes"
	"encoding/pem"
	"encoding/xml"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

func TestBucketURL(t *testing.T) {
	const link = "bucket.vpce-1a2b.s3.eu-west-1.vpce.amazonaws.com"
	for _, c := range []struct{ endpoint, bucket, region, want string }{
		{"https://s3.amazonaws.com", "bkt", "eu-west-3", "https://bkt.s3.dualstack.eu-west-3.amazonaws.com"},
		{"https://s3.amazonaws.com", "bkt", "auto", "https://bkt.s3.dualstack.us-east-1.amazonaws.com"},
		{"https://s3.amazonaws.com", "bkt", "cn-north-1", "https://bkt.s3.dualstack.cn-north-1.amazonaws.com.cn"},
		{"https://s3.amazonaws.com", "bkt", "eusc-de-east-1", "https://bkt.s3.dualstack.eusc-de-east-1.amazonaws.eu"},
		{"https://s3.amazonaws.com", "bkt", "us-iso-east-1", "https://bkt.s3.us-iso-east-1.c2s.ic.gov"},
		{"http://s3.amazonaws.com", "bkt", "", "http://bkt.s3.dualstack.us-east-1.amazonaws.com"},
		{"https://s3.amazonaws.com", "b.c", "us-east-2", "https://s3.dualstack.us-east-2.amazonaws.com/b.c"},
		{"https://s3.us-east-2.amazonaws.com", "bkt", "", "https://bkt.s3.dualstack.us-east-2.amazonaws.com"},
		{"https://s3-us-gov-west-1.amazonaws.com", "bkt", "", "https://bkt.s3.dualstack.us-gov-west-1.amazonaws.com"},
		{"https://s3-fips.us-east-2.amazonaws.com", "bkt", "", "https://bkt.s3-fips.us-east-2.amazonaws.com"},
		{"https://" + link, "bkt", "", "https://bkt." + link},
		{"https://x.us-east-1.elb.amazonaws.com", "bkt", "", "https://x.us-east-1.elb.amazonaws.com/bkt"},
		{"https://storage.googleapis.com", "bkt", "", "https://bkt.storage.googleapis.com"},
		{"https://oss-cn-hangzhou.aliyuncs.com", "bkt", "", "https://bkt.oss-cn-hangzhou.aliyuncs.com"},
		{"https://me:secret@s3.example.com:443/", "bkt", "", "https://s3.example.com:443/bkt"},
		{"http://[::1]:9000", "bkt", "", "http://[::1]:9000/bkt"},
	} {
		endpoint, err := url.Parse(c.endpoint)
		must(t, err)
		got, err := newS3Endpoint(endpoint, c.region).ResolveEndpoint(t.Context(), s3.EndpointParameters{Bucket: &c.bucket})
		if err != nil || got.URI.String() != c.want {
			t.Errorf("%+v: got %s, %v", c, &got.URI, err)
		}
	}
}

// No request is sent.
func TestBucket_IsNamedInTheHostOnRequest(t *testing.T) {
	const location = "s3://bkt/a?endpoint=https://s3.example.com&region=r&addressing="
	files, _, err := openBucket(location + "virtual")
	must(t, err)
	b := files.(*bucket)
	got, err := b.session.mu.client.Options().EndpointResolverV2.ResolveEndpoint(t.Context(), s3.EndpointParameters{Bucket: &b.name})
	if err != nil || got.URI.String() != "https://bkt.s3.example.com" {
		t.Errorf("got %s, %v", &got.URI, err)
	}
	if _, _, err := openBucket(location + "other"); err == nil {
		t.Error("an unknown style is accepted")
	}
}

func endpointOf(t *testing.T, server *s3server.Bucket) string {
	u, err := url.Parse(server.Location)
	must(t, err)
	return u.Query().Get("endpoint")
}

func TestBucket_UsesTheEndpointOfTheServicesSection(t *testing.T) {
	server := s3server.New(t)
	general := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a request went to the general endpoint")
	}))
	defer general.Close()
	file := filepath.Join(t.TempDir(), "config")
	const profile = "[default]\nendpoint_url = %s\nservices = own\n[services own]\ns3 =\n  endpoint_url = %s\n"
	must(t, os.WriteFile(file, fmt.Appendf(nil, profile, general.URL, endpointOf(t, server)), 0o600))
	t.Setenv("AWS_CONFIG_FILE", file)
	save(t, open(t, Options{Location: "s3://backups/cluster"}), noon, 1, []byte("content"))
	if all := list(t, open(t, Options{Location: server.Location})); len(all) != 1 {
		t.Errorf("the bucket contains %v", all)
	}
}

func TestBucket_TrustsTheConfiguredCA(t *testing.T) {
	for _, variable := range []string{"AWS_CA_BUNDLE", "SSL_CERT_FILE"} {
		t.Run(variable, func(t *testing.T) {
			server := httptest.NewTLSServer(s3server.New(t).Files())
			defer server.Close()
			file := filepath.Join(t.TempDir(), "ca.pem")
			ca := &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}
			must(t, os.WriteFile(file, pem.EncodeToMemory(ca), 0o600))
			t.Setenv("AWS_CA_BUNDLE", "")
			t.Setenv(variable, file)
			save(t, open(t, Options{Location: "s3://backups?endpoint=" + server.URL}), noon, 1, []byte("content"))
		})
	}
}

func isCompletion(r *http.Request) bool {
	return r.Method == http.MethodPost && r.URL.Query().Has("uploadId")
}

func TestBucket_WaitsForASlowCompletion(t *testing.T) {
	const stallTimeout = 20 * time.Millisecond
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.Method == http.MethodPut {
			<-r.Context().Done() // a late response could overtake the timeout on a busy machine
			return
		}
		time.Sleep(5 * stallTimeout) // before the status
		_ = http.NewResponseController(w).Flush()
		time.Sleep(5 * stallTimeout) // before the body
	}))
	defer server.Close()
	s3server.New(t) // for its credentials
	b := open(t, Options{Location: "s3://backups?region=r&endpoint=" + server.URL}).store.(*bucket)
	b.session.stallTimeout = stallTimeout
	_, err := call(t.Context(), b.session, (*s3.Client).CompleteMultipartUpload,
		&s3.CompleteMultipartUploadInput{Bucket: &b.name, Key: b.key("k"), UploadId: aws.String("1")})
	must(t, err)
	if err := b.put(t.Context(), "k", strings.NewReader("content")); err != errStalled {
		t.Errorf("another request: %v", err)
	}
}

func TestBucket_NoticesAnErrorAfterStatus200(t *testing.T) {
	server := s3server.New(t)
	server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		return isCompletion(r) && refuse(w, http.StatusOK, "InternalError", "")
	})
	b := open(t, Options{Location: server.Location}).store.(*bucket)
	err := b.put(t.Context(), "large", bytes.NewReader(noise(singleBytes)))
	if err == nil || !strings.Contains(err.Error(), "InternalError") {
		t.Errorf("got %v", err)
	}
}

func TestBucket_ListsInPages(t *testing.T) {
	server := s3server.New(t)
	var pages atomic.Int32
	server.Filter(func(_ http.ResponseWriter, r *http.Request) bool {
		if r.URL.Query().Has("list-type") {
			pages.Add(1)
			r.URL.RawQuery += "&max-keys=2"
		}
		return false
	})
	a := open(t, Options{Location: strings.Replace(server.Location, "/cluster", "/a%20b+ü&", 1)})
	want := []string{"1", "2", "3", "4", "5"}
	for _, name := range want {
		must(t, a.store.put(t.Context(), name, strings.NewReader("")))
	}
	if got := files(t, a); !slices.Equal(got, want) || pages.Load() < 3 {
		t.Errorf("%v in %d pages", got, pages.Load())
	}
}

// A web server that is not S3 must not look like an empty bucket.
func TestBucket_RejectsOtherResponses(t *testing.T) {
	server := s3server.New(t)
	const endless = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"
	for _, body := range []string{"", "<html></html>", "{}", endless} {
		server.Filter(func(w http.ResponseWriter, _ *http.Request) bool {
			_, _ = io.WriteString(w, body)
			return true
		})
		if all, err := open(t, Options{Location: server.Location}).List(t.Context()); err == nil {
			t.Errorf("%q is the list %v", body, all)
		}
	}
}

// A lifecycle rule has moved the old pieces to an archive class, or their KMS key is disabled.
func TestSavePieces_ReplacesAllUnreadablePieces(t *testing.T) {
	testenv.Parallel(t)
	for code, status := range map[string]int{"InvalidObjectState": 403, "KMS.DisabledException": 400} {
		t.Run(code, func(t *testing.T) {
			server := s3server.New(t)
			a := open(t, Options{Location: server.Location})
			file := database(t, 0, 4000)
			savePieces(t, a, noon, 1, file)
			old := pieceFiles(t, a)
			server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
				return r.Method == http.MethodGet && slices.Contains(old, path.Base(r.URL.Path)) &&
					refuse(w, status, code, "")
			})
			for i, want := range []int{len(old), 0} {
				b := savePieces(t, a, noon.Add(time.Duration(i+1)*time.Hour), 2, file)
				if b.Damaged != want {
					t.Errorf("backup %d found %d unreadable pieces, want %d", i, b.Damaged, want)
				}
				checkContent(t, a, b, file)
			}
		})
	}
}

func TestSavePieces_FreesABucketThatIsOverItsQuota(t *testing.T) {
	for code, status := range map[string]int{"XMinioAdminBucketQuotaExceeded": 400, "QuotaExceeded": 403} {
		t.Run(code, func(t *testing.T) {
			server := s3server.New(t)
			a := open(t, Options{Location: server.Location})
			unused, stored, err := a.encodePiece(strings.Repeat("0", 64), []byte("left by a failed backup"))
			must(t, err)
			must(t, a.putPiece(t.Context(), unused, stored))
			server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
				return r.Method == http.MethodPut && refuse(w, status, code, "")
			})
			_, err = a.SavePieces(t.Context(), Backup{Time: noon, Revision: 1}, database(t, 0, 10))
			if left := pieceFiles(t, a); err == nil || !strings.Contains(err.Error(), code) || len(left) > 0 {
				t.Errorf("got %v; left: %v", err, left)
			}
		})
	}
}

// lockingBucket imitates Object Lock with a default retention.
type lockingBucket struct {
	sync.Mutex
	next   time.Time            // end of the retention of new objects
	until  map[string]time.Time // by name
	denied bool                 // the right to extend a retention is missing
}

func (b *lockingBucket) filter(w http.ResponseWriter, r *http.Request) bool {
	b.Lock()
	defer b.Unlock()
	name := path.Base(r.URL.Path)
	switch {
	case r.URL.Query().Has("retention"):
		var want struct {
			Mode  string
			Until time.Time `xml:"RetainUntilDate"`
		}
		err := xml.NewDecoder(r.Body).Decode(&want)
		if err != nil || b.denied || want.Mode != "COMPLIANCE" || want.Until.Before(b.until[name]) {
			return refuse(w, http.StatusForbidden, "AccessDenied", "")
		}
		b.until[name] = want.Until
		return true
	case r.Method == http.MethodPut:
		b.until[name] = b.next
	case r.Method == http.MethodHead:
		w.Header().Set("X-Amz-Object-Lock-Mode", "COMPLIANCE")
		w.Header().Set("X-Amz-Object-Lock-Retain-Until-Date", b.until[name].Format(time.RFC3339))
	}
	return false
}

func TestSavePieces_ExtendsObjectLock(t *testing.T) {
	server := s3server.New(t)
	locks := &lockingBucket{until: map[string]time.Time{}}
	server.Filter(locks.filter)
	a := open(t, Options{Location: server.Location})
	for i, c := range []struct {
		days   int // of the default retention
		denied bool
	}{{1, false}, {5, false}, {2, false}, {9, true}} {
		locks.Lock()
		locks.next, locks.denied = noon.AddDate(0, 0, c.days), c.denied
		locks.Unlock()
		b := savePieces(t, a, noon.Add(time.Duration(i)*time.Hour), 1, database(t, 0, 2000))
		names, err := a.pieceNames(t.Context(), b)
		must(t, err)
		locks.Lock()
		early := slices.ContainsFunc(names, func(name string) bool { return locks.until[name].Before(locks.next) })
		locks.Unlock()
		if early != c.denied || (b.Unlocked != nil) != c.denied {
			t.Errorf("%+v: a piece is unlocked before its backup: %v; reported: %v", c, early, b.Unlocked)
		}
	}
}
