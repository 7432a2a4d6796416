package archive

import (
	"bytes"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/s3server"
)

// keyedBucket accepts one access key. Its clients have no credentials in the environment, and two files that do not
// exist yet.
type keyedBucket struct {
	*s3server.Bucket
	key                         atomic.Value
	credentialsFile, configFile string
}

func newKeyedBucket(t *testing.T) *keyedBucket {
	dir := t.TempDir()
	b := &keyedBucket{Bucket: s3server.New(t), credentialsFile: filepath.Join(dir, "credentials"), configFile: filepath.Join(dir, "config")}
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", b.credentialsFile)
	t.Setenv("AWS_CONFIG_FILE", b.configFile)
	b.key.Store("old")
	b.Filter(func(w http.ResponseWriter, r *http.Request) bool {
		return !strings.Contains(r.Header.Get("Authorization"), fmt.Sprintf("Credential=%s/", b.key.Load())) &&
			refuse(w, http.StatusForbidden, "InvalidAccessKeyId", "")
	})
	return b
}

func writeFile(t *testing.T, path, format string, args ...any) {
	t.Helper()
	must(t, os.WriteFile(path, fmt.Appendf(nil, format, args...), 0o600))
}

const profileWithKey = "[default]\naws_access_key_id = %s\naws_secret_access_key = secret\n"

func TestBucket_ReadsRotatedKeys(t *testing.T) {
	for _, variable := range []string{"AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"} {
		t.Run(variable, func(t *testing.T) {
			server := newKeyedBucket(t)
			file := os.Getenv(variable)
			a := open(t, Options{Location: server.Location}) // before the file exists
			for i, key := range []string{"old", "new"} {
				writeFile(t, file, profileWithKey, key)
				server.key.Store(key)
				savePieces(t, a, noon, int64(i+1), database(t, 0, 10))
			}

			// The keys remain in use while the file is being replaced.
			writeFile(t, file, "")
			list(t, a)
			must(t, os.Remove(file))
			list(t, a)
		})
	}
}

// The server of temporary credentials returns the token as the access key. They expire so soon that each request
// renews them.
func TestBucket_ReadsRotatedTokens(t *testing.T) {
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expiry := time.Now().Add(45 * time.Second).UTC().Format(time.RFC3339)
		if token := r.FormValue("WebIdentityToken"); token != "" {
			fmt.Fprintf(w, "<Response><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>%s</AccessKeyId>"+
				"<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>"+
				"</Credentials></AssumeRoleWithWebIdentityResult></Response>", token, expiry)
			return
		}
		fmt.Fprintf(w, `{"AccessKeyId": %q, "SecretAccessKey": "s", "Expiration": %q}`, r.Header.Get("Authorization"), expiry)
	}))
	defer issuer.Close()
	for variable, others := range map[string]map[string]string{
		"AWS_WEB_IDENTITY_TOKEN_FILE": {
			"AWS_ENDPOINT_URL_STS": issuer.URL, "AWS_ROLE_ARN": "arn:aws:iam::1:role/backups", "AWS_REGION": defaultRegion,
		},
		"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": issuer.URL},
	} {
		t.Run(variable, func(t *testing.T) {
			server := newKeyedBucket(t)
			file := filepath.Join(t.TempDir(), "token")
			t.Setenv(variable, file)
			for name, value := range others {
				t.Setenv(name, value)
			}
			a := open(t, Options{Location: server.Location})
			for _, token := range []string{"old", "new"} {
				writeFile(t, file, "%s", token)
				server.key.Store(token)
				list(t, a)
			}
		})
	}
}

func TestBucket_ReadsARotatedCA(t *testing.T) {
	for _, setting := range []string{"AWS_CA_BUNDLE", "ca_bundle"} {
		t.Run(setting, func(t *testing.T) {
			files := newKeyedBucket(t)
			server := httptest.NewTLSServer(files.Files())
			defer server.Close()
			file := filepath.Join(t.TempDir(), "ca.pem")
			if setting == "ca_bundle" {
				writeFile(t, files.configFile, "[default]\nca_bundle = %s\n", file)
			} else {
				t.Setenv(setting, file)
			}
			writeFile(t, files.credentialsFile, profileWithKey, "old")
			trust := func(der []byte) {
				writeFile(t, file, "%s", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
			}

			// The same certificate with another name is not the server's CA.
			trust(bytes.ReplaceAll(server.Certificate().Raw, []byte("Acme"), []byte("Else")))
			a := open(t, Options{Location: "s3://backups?endpoint=" + server.URL})
			if _, err := a.List(t.Context()); err == nil || !strings.Contains(err.Error(), "certificate") {
				t.Errorf("with another CA: %v", err)
			}
			writeFile(t, file, "-----BEGIN")
			if _, err := a.List(t.Context()); err == nil || !strings.Contains(err.Error(), "CA bundle") {
				t.Errorf("with a partly written file: %v", err)
			}
			trust(server.Certificate().Raw)
			list(t, a)
		})
	}
}

func TestBucket_KeepsItsSettingsIfTheNewOnesAreUnusable(t *testing.T) {
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("a request went to the new endpoint")
	}))
	defer other.Close()
	for want, config := range map[string]string{
		"requires a restart":         "[default]\nendpoint_url = " + other.URL,
		"load the AWS configuration": "[default]\nmax_attempts = many\nendpoint_url = " + other.URL,
	} {
		t.Run(want, func(t *testing.T) {
			server := newKeyedBucket(t)
			writeFile(t, server.credentialsFile, profileWithKey, "old")
			writeFile(t, server.configFile, "[default]\nendpoint_url = %s\n", endpointOf(t, server.Bucket))
			a := open(t, Options{Location: "s3://backups"})
			writeFile(t, server.configFile, "%s\n", config)
			list(t, a)
			server.key.Store("new")
			if _, err := a.List(t.Context()); !errors.Is(err, fs.ErrPermission) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v", err)
			}
		})
	}
}

// The SDK's defaults differ with TLS, where it sends checksums as trailers.
func TestBucket_SendsOnlyWhatAllServersAccept(t *testing.T) {
	files := s3server.New(t).Files()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		for name := range r.Header {
			for _, unwanted := range []string{"Checksum", "Trailer", "Encoding", "Expect"} {
				if strings.Contains(name, unwanted) {
					t.Errorf("%s %s has the header %s", r.Method, r.URL, name)
				}
			}
		}
		if r.URL.Query().Has("x-id") || r.ContentLength < 0 || r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			t.Errorf("%s %s, with %d bytes and %v", r.Method, r.URL, r.ContentLength, r.Header)
		}
		if !r.URL.Query().Has("retention") {
			files.ServeHTTP(w, r)
		}
	}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "ca.pem")
	writeFile(t, file, "%s", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	t.Setenv("AWS_CA_BUNDLE", file)

	a := open(t, Options{Location: "s3://backups?endpoint=" + server.URL})
	b := a.store.(*bucket)
	for _, size := range []int{0, singleBytes - 1, singleBytes} {
		must(t, b.put(t.Context(), "file", bytes.NewReader(make([]byte, size))))
		if n, err := copyFile(t.Context(), b, "file", io.Discard); err != nil || n != int64(size) {
			t.Errorf("read %d of %d bytes: %v", n, size, err)
		}
	}
	must(t, b.retain(t.Context(), "file", retention{mode: "COMPLIANCE", until: noon}))
	list(t, a)
	must(t, b.remove(t.Context(), "file"))
}

func TestBucket_FollowsTheRegionThatAnErrorNames(t *testing.T) {
	for region, reject := range map[string]func(http.ResponseWriter){
		"in-body": func(w http.ResponseWriter) {
			refuse(w, http.StatusBadRequest, "AuthorizationHeaderMalformed", "<Region>in-body</Region>")
		},
		"in-header": func(w http.ResponseWriter) {
			w.Header().Set("X-Amz-Bucket-Region", "in-header")
			w.WriteHeader(http.StatusMovedPermanently)
		},
		"snowball": func(w http.ResponseWriter) {
			w.Header().Set("Server", "AmazonSnowball")
			w.WriteHeader(http.StatusBadRequest)
		},
	} {
		server := s3server.New(t)
		var rejected atomic.Int32
		server.Filter(func(w http.ResponseWriter, r *http.Request) bool {
			wrong := !strings.Contains(r.Header.Get("Authorization"), "/"+region+"/s3/")
			if wrong {
				rejected.Add(1)
				reject(w)
			}
			return wrong
		})
		save(t, open(t, Options{Location: server.Location}), noon, 1, []byte("content"))
		if n := rejected.Load(); n != 1 {
			t.Errorf("%s: %d requests were rejected", region, n)
		}
	}
}

func TestBucket_SaysThatTheAddressingStyleOfAProfileHasNoEffect(t *testing.T) {
	server := s3server.New(t)
	server.Filter(func(w http.ResponseWriter, _ *http.Request) bool {
		return refuse(w, http.StatusForbidden, "AccessDenied", "")
	})
	profiles := filepath.Join(t.TempDir(), "config")
	must(t, os.WriteFile(profiles, []byte("[default]\ns3 =\n  addressing_style = virtual\n"), 0o600))
	t.Setenv("AWS_CONFIG_FILE", profiles)
	err := open(t, Options{Location: server.Location}).CheckAccess(t.Context())
	if err == nil || !strings.Contains(err.Error(), "addressing=virtual") {
		t.Errorf("got %v", err)
	}
}

func TestBucket_ReportsTheResponseOfTheServer(t *testing.T) {
	server := s3server.New(t)
	for _, c := range []struct {
		status   int
		body     string
		want     string
		requests int32
	}{
		{403, "<Error><Code>AccessDenied</Code><Message>Ask the owner</Message></Error>", "Ask the owner (403 AccessDenied)", 1},
		{404, "<Error><Code>NoSuchBucket</Code><Message>Create it</Message></Error>", "Create it (404 NoSuchBucket)", 1},
		{499, "<html><hr></html>", "(499)", 3},
		{507, "<Error><Code>Full</Code><Message>No space</Message></Error>", "No space (507 Full)", 1},
	} {
		var requests atomic.Int32
		server.Filter(func(w http.ResponseWriter, _ *http.Request) bool {
			requests.Add(1)
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
			return true
		})
		_, err := open(t, Options{Location: server.Location}).store.list(t.Context(), "")
		if err == nil || strings.TrimSpace(err.Error()) != c.want || requests.Load() != c.requests || isRejected(err) != (c.requests == 1) {
			t.Errorf("got %v after %d requests, want %+v", err, requests.Load(), c)
		}
	}
}
