package server

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// browser sends requests as the console does.
type browser struct {
	t       *testing.T
	address string
	header  http.Header
	cookies []*http.Cookie
}

// do returns the status and the decoded answer.
func (b *browser) do(method, path, body string) (int, map[string]any) {
	b.t.Helper()
	r, err := http.NewRequestWithContext(b.t.Context(), method, "http://"+b.address+path, strings.NewReader(body))
	if err != nil {
		b.t.Fatal(err)
	}
	for name, values := range b.header {
		r.Header[name] = values
	}
	if host := b.header.Get("Host"); host != "" {
		r.Host = host
	}
	for _, c := range b.cookies {
		r.AddCookie(c)
	}
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		b.t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		b.t.Fatal(err)
	}
	if set := response.Cookies(); len(set) > 0 {
		b.cookies = set
	}
	var decoded map[string]any
	if err := json.Unmarshal(text, &decoded); err != nil {
		decoded = map[string]any{"text": string(text)}
	}
	return response.StatusCode, decoded
}

func (b *browser) get(path string) map[string]any {
	b.t.Helper()
	status, response := b.do(http.MethodGet, "/api/v1/"+path, "")
	if status != http.StatusOK {
		b.t.Errorf("GET %s: %d %v", path, status, response)
	}
	return response
}

// lines returns some fields of the elements of a list in a response.
func lines(response map[string]any, list string, fields ...string) (lines []string) {
	elements, _ := response[list].([]any)
	for _, e := range elements {
		var line []string
		for _, f := range fields {
			var value any = e
			for part := range strings.SplitSeq(f, ".") {
				inner, _ := value.(map[string]any)
				value = inner[part]
			}
			if value != nil {
				line = append(line, fmt.Sprint(value))
			} else {
				line = append(line, "-")
			}
		}
		lines = append(lines, strings.Join(line, " "))
	}
	return lines
}

func wantLines(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Errorf("%s:\ngot  %q\nwant %q", what, got, want)
	}
}

// Each request for keys and their history, on a server with a short history.
func TestConsole_Keys(t *testing.T) {
	t.Parallel()
	address := startServer(t, "http")
	c, err := login(t, address, "", "")
	must(t, err)
	put := func(key, value string) int64 {
		r, err := c.Put(t.Context(), key, value)
		must(t, err)
		return r.Header.Revision
	}
	first := put("/config/a/one", "1")
	put("/config/a/two", "2")
	put("/config/colour", "blue")
	put("/config/colour", "<script>green\x00</script>")
	put("\xff/\x00", "\xff\xfe")
	put("flat", "")
	_, err = c.Delete(t.Context(), "/config/a/one")
	must(t, err)
	lease, err := c.Grant(t.Context(), 1000)
	must(t, err)
	_, err = c.Put(t.Context(), "/lock", "held", clientv3.WithLease(lease.ID))
	must(t, err)
	_, err = c.Revoke(t.Context(), lease.ID)
	must(t, err)
	b := &browser{t: t, address: address}

	wantLines(t, "the top level", lines(b.get("ls"), "entries", "key", "key_base64", "keys"), "/ - 2", "flat - -", "- /y8= 1")
	page := b.get("ls?prefix=/config/")
	wantLines(t, "a level", lines(page, "entries", "name", "keys", "version", "size"), "a/ 1 - -", "colour - 2 23")
	if page["total"] != 2.0 || page["keys"] != 2.0 {
		t.Errorf("%v", page)
	}
	wantLines(t, "the page around a key", lines(b.get("ls?prefix=/config/&around=/config/colour&limit=1"), "entries", "name"), "colour")
	wantLines(t, "an earlier level", lines(b.get(fmt.Sprint("ls?prefix=/config/&revision=", first)), "entries", "name"), "a/")
	wantLines(t, "a level whose name is not text", lines(b.get("ls?prefix=%ff/"), "entries", "name", "name_base64"), "\x00 -")
	wantLines(t, "keys", lines(b.get("keys?prefix=/config&preview=4"), "entries", "key", "value", "truncated"), "/config/a/two 2 -", "/config/colour <scr true")
	wantLines(t, "a value that is not text", lines(b.get("keys?prefix=%ff"), "entries", "value", "value_base64"), "- //4=")

	wantLines(t, "a search in values", lines(b.get("search?text=green"), "entries", "key"), "/config/colour")
	found := b.get("search?text=config&limit=1")
	wantLines(t, "a search in keys", lines(found, "entries", "key"), "/config/a/two")
	wantLines(t, "the rest of it", lines(b.get("search?text=config&after="+url.QueryEscape(found["next"].(string))), "entries", "key"), "/config/colour")

	wantLines(t, "the history of a key", lines(b.get("history?key=/config/a/one"), "versions", "type", "value"), "deleted -", "created 1")
	wantLines(t, "that of a key with a lease", lines(b.get("history?key=/lock"), "versions", "type"), "deleted", "created")
	page = b.get("history?key=/config/colour&limit=1")
	wantLines(t, "the last version", lines(page, "versions", "type", "version"), "changed 2")
	if page["more"] != true {
		t.Errorf("%v", page)
	}
	wantLines(t, "deleted keys", lines(b.get("deleted"), "changes", "key", "previous.value"), "/lock held", "/config/a/one 1")
	wantLines(t, "the second one", lines(b.get("deleted?offset=1&limit=1"), "changes", "key"), "/config/a/one")
	wantLines(t, "differences", lines(b.get(fmt.Sprint("diff?prefix=/config/&from=", first)), "changes", "key", "from.value", "to.version"),
		"/config/a/one 1 -", "/config/a/two - 1", "/config/colour - 2")
	wantLines(t, "what people changed", lines(b.get("rare?prefix=/config/&limit=2"), "changes", "key", "type"), "/config/a/one deleted", "/config/colour changed")

	wait.For(t, "the time of the first revision", func() bool { return b.get(fmt.Sprint("revision?of=", first))["time"] != nil })
	if at := b.get("revision?at=0s"); at["revision"].(float64) < float64(first) {
		t.Errorf("the revision now is %v", at)
	}
	if events := lines(b.get("events"), "events", "title"); len(events) == 0 {
		t.Error("no events")
	}
	earlier := fmt.Sprint("history?key=/config/colour&before=", first+3)
	wantLines(t, "earlier versions", lines(b.get(earlier), "versions", "type", "value"), "created blue")
	_, err = c.Compact(t.Context(), first+2)
	must(t, err)
	wantLines(t, "earlier versions after a compaction", lines(b.get(earlier), "versions", "type", "value"), "created blue")
	wantLines(t, "versions before the compaction", lines(b.get(fmt.Sprint("history?key=/config/a/one&before=", first+1)), "versions", "type"), "created")
	for path, want := range map[string]int{
		"ls?prefix=/config":                400,
		"ls?prefx=/config/":                400,
		"ls?limit=0":                       400,
		"ls?limit=1001":                    400,
		"ls?offset=-1":                     400,
		"ls?prefix=/&prefix=/":             400,
		"ls?prefix=%zz":                    400,
		"history":                          400,
		"search":                           400,
		"diff":                             400,
		"revision":                         400,
		"revision?at=yesterday":            400,
		"ls?revision=1000000":              400,
		"missing":                          404,
		fmt.Sprint("ls?revision=", first):  400,
		fmt.Sprint("diff?from=", first):    400,
		fmt.Sprint("revision?of=", first):  400,
		"revision?at=2001-01-01T00:00:00Z": 400,
	} {
		if status, response := b.do("GET", "/api/v1/"+path, ""); status != want || response["error"] == nil || response["code"] == nil {
			t.Errorf("GET %s: %d %v, want %d", path, status, response, want)
		}
	}
	if status, _ := b.do("POST", "/api/v1/ls", ""); status != http.StatusMethodNotAllowed {
		t.Errorf("POST ls: %d", status)
	}
}

// A user sees what its roles permit, and as much as if nothing else existed.
func TestConsole_Rights(t *testing.T) {
	testenv.Parallel(t)
	address, root := secured(t)
	for _, key := range []string{"/a/x", "/a/sub/y", "/b/z", "/b/gone", "/a/gone"} {
		_, err := root.Put(t.Context(), key, "value")
		must(t, err)
	}
	for _, key := range []string{"/b/gone", "/a/gone"} {
		_, err := root.Delete(t.Context(), key)
		must(t, err)
	}
	anonymous := &browser{t: t, address: address}
	for _, path := range []string{"cluster", "samples", "events", "ls", "keys", "search?text=x", "history?key=/a/x", "deleted", "diff?from=2", "rare", "revision?at=0s", "backups"} {
		if status, response := anonymous.do("GET", "/api/v1/"+path, ""); status != http.StatusUnauthorized {
			t.Errorf("without a login, GET %s: %d %v", path, status, response)
		}
	}
	if s := anonymous.get("session"); s["auth"] != true || s["user"] != "" {
		t.Errorf("session %v", s)
	}

	alice := signIn(t, address, "alice", "alicepw")
	wantLines(t, "the top level", lines(alice.get("ls"), "entries", "key", "keys"), "/ 2")
	wantLines(t, "the level below", lines(alice.get("ls?prefix=/"), "entries", "key", "keys"), "/a/ 2")
	wantLines(t, "keys", lines(alice.get("keys"), "entries", "key"), "/a/sub/y", "/a/x")
	if found := alice.get("search?text=value"); found["keys"] != 2.0 || found["searched"] != 2.0 {
		t.Errorf("search: %v", found)
	}
	wantLines(t, "deleted keys", lines(alice.get("deleted"), "changes", "key", "user"), "/a/gone root")
	wantLines(t, "differences", lines(alice.get("diff?from=1"), "changes", "key"), "/a/sub/y", "/a/x")
	wantLines(t, "rare changes", lines(alice.get("rare?limit=1"), "changes", "key", "user"), "/a/gone root")
	for path, want := range map[string]int{"history?key=/a/x": 200, "history?key=/b/z": 403, "cluster": 200, "backups": 403} {
		if status, response := alice.do("GET", "/api/v1/"+path, ""); status != want {
			t.Errorf("alice, GET %s: %d %v, want %d", path, status, response, want)
		}
	}
	if status, _ := alice.do("POST", "/api/v1/backups", ""); status != http.StatusForbidden {
		t.Errorf("alice starts a backup: %d", status)
	}
}

// signIn returns a browser in which a user has signed in.
func signIn(t *testing.T, address, name, password string) *browser {
	t.Helper()
	b := &browser{t: t, address: address, header: http.Header{"Kvorum-Console": {"1"}}}
	status, response := b.do("POST", "/api/v1/session", fmt.Sprintf(`{"name": %q, "password": %q}`, name, password))
	if status != http.StatusOK || response["user"] != name || response["token"] != nil || len(b.cookies) != 1 {
		t.Fatalf("%s signs in: %d %v %v", name, status, response, b.cookies)
	}
	return b
}

// A cookie is worth nothing without the header that pages of other sites cannot send.
func TestConsole_Session(t *testing.T) {
	testenv.Parallel(t)
	address, _ := secured(t)
	b := signIn(t, address, "alice", "alicepw")
	c := b.cookies[0]
	if !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Secure || c.Path != "/" || c.Domain != "" {
		t.Errorf("cookie %v", c)
	}
	const key = `{"key": "L2EveA=="}` // /a/x
	for _, path := range []string{"/v3/kv/put", "/v3/kv/range", "/v3beta/kv/range"} {
		if status, response := b.do("POST", path, key); status != http.StatusOK {
			t.Errorf("POST %s with cookie and header: %d %v", path, status, response)
		}
	}
	if s := b.get("session"); s["user"] != "alice" || fmt.Sprint(s["roles"]) != "[writer]" || s["console"] != "on" {
		t.Errorf("session %v", s)
	}

	other := &browser{t: t, address: address, cookies: b.cookies}
	if status, _ := other.do("GET", "/api/v1/ls", ""); status != http.StatusUnauthorized {
		t.Errorf("GET ls with the cookie alone: %d", status)
	}
	if status, _ := other.do("POST", "/v3/kv/put", key); status == http.StatusOK {
		t.Error("a put with the cookie alone succeeds")
	}
	other.header = http.Header{"Kvorum-Console": {"1"}, "Origin": {"https://page.example"}}
	if status, _ := other.do("POST", "/v3/kv/put", key); status != http.StatusForbidden {
		t.Errorf("a put by a page of another site: %d", status)
	}

	if status, response := b.do("DELETE", "/api/v1/session", ""); status != http.StatusOK || b.cookies[0].MaxAge >= 0 {
		t.Errorf("sign out: %d %v %v", status, response, b.cookies)
	}
	if status, _ := b.do("POST", "/api/v1/session", `{"name": "alice", "password": "wrong"}`); status != http.StatusUnauthorized {
		t.Errorf("a wrong password: %d", status)
	}
	if status, _ := b.do("POST", "/api/v1/session", "x"); status != http.StatusBadRequest {
		t.Errorf("no JSON: %d", status)
	}
	if status, _ := b.do("POST", "/api/v1/session", strings.Repeat("x", 10_000)); status != http.StatusRequestEntityTooLarge {
		t.Errorf("a long body: %d", status)
	}
	b.cookies = []*http.Cookie{{Name: c.Name, Value: "invalid"}}
	if s := b.get("session"); s["user"] != "" {
		t.Errorf("session with an invalid cookie: %v", s)
	}
}

// Under TLS, the cookie is never sent in clear text.
func TestConsole_TLS(t *testing.T) {
	testenv.Parallel(t)
	address := startServer(t, "https", "--auto-tls")
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, ForceAttemptHTTP2: true}}
	defer client.CloseIdleConnections()
	send := func(path, body string) *http.Response {
		t.Helper()
		method := http.MethodPost
		if body == "" {
			method = http.MethodGet
		}
		r, err := http.NewRequestWithContext(t.Context(), method, "https://"+address+path, strings.NewReader(body))
		must(t, err)
		response, err := client.Do(r)
		must(t, err)
		t.Cleanup(func() { response.Body.Close() })
		return response
	}
	var cluster struct {
		TLS     bool
		Members []struct {
			Expires time.Time `json:"certificate_expires"`
		}
	}
	must(t, json.NewDecoder(send("/api/v1/cluster", "").Body).Decode(&cluster))
	if !cluster.TLS || cluster.Members[0].Expires.Before(time.Now()) {
		t.Errorf("%+v", cluster)
	}

	for _, step := range []struct{ path, body string }{
		{"/v3/auth/user/add", `{"name": "root", "password": "pw"}`},
		{"/v3/auth/user/grant", `{"user": "root", "role": "root"}`},
		{"/v3/auth/enable", `{}`},
	} {
		if r := send(step.path, step.body); r.StatusCode != http.StatusOK {
			t.Fatal(step.path, r.Status)
		}
	}
	r := send("/api/v1/session", `{"name": "root", "password": "pw"}`)
	if c := r.Cookies(); len(c) != 1 || !c[0].Secure || !strings.HasPrefix(c[0].Name, "__Host-") {
		t.Errorf("%s %v", r.Status, c)
	}
}

// Guesses of passwords are spaced out, whichever way they come.
func TestConsole_LoginsAreLimited(t *testing.T) {
	t.Parallel()
	address, _ := secured(t)
	b := &browser{t: t, address: address}
	began := time.Now()
	for i := range 10 { // A repeated password is only one guess.
		guess := fmt.Sprintf(`{"name": "alice", "password": "wrong%d"}`, i)
		if status, _ := b.do("POST", "/api/v1/session", guess); status != http.StatusUnauthorized {
			t.Fatalf("a wrong password: %d", status)
		}
	}
	if took := time.Since(began); took < time.Second {
		t.Errorf("10 attempts took %v", took)
	}
}

func TestConsole_Settings(t *testing.T) {
	testenv.Parallel(t)
	t.Run("off", func(t *testing.T) {
		b := &browser{t: t, address: startServer(t, "http", "--console=off")}
		for _, path := range []string{"/api/v1/session", "/ui/"} {
			if status, _ := b.do("GET", path, ""); status != http.StatusNotFound {
				t.Errorf("GET %s: %d", path, status)
			}
		}
	})
	t.Run("readonly", func(t *testing.T) {
		b := &browser{t: t, address: startServer(t, "http", "--console=readonly")}
		const key = `{"key": "L2EveA=="}`
		if status, _ := b.do("POST", "/v3/kv/put", key); status != http.StatusOK {
			t.Errorf("a put by a program: %d", status)
		}
		b.header = http.Header{"Kvorum-Console": {"1"}}
		if s := b.get("session"); s["console"] != "readonly" {
			t.Errorf("session %v", s)
		}
		for _, method := range []string{"PUT", "DELETE"} {
			if status, response := b.do(method, "/api/v1/kv?key=k", ""); status != http.StatusForbidden {
				t.Errorf("%s kv by the console: %d %v", method, status, response)
			}
		}
		for path, want := range map[string]int{"/v3/kv/range": 200, "/v3/kv/put": 403, "/v3/kv/txn": 403, "/v3beta/kv/put": 403, "/v3/maintenance/defragment": 403, "/api/v1/backups": 403} {
			if status, response := b.do("POST", path, key); status != want {
				t.Errorf("POST %s by the console: %d %v, want %d", path, status, response, want)
			}
		}
	})
	t.Run("cors", func(t *testing.T) {
		b := &browser{t: t, address: startServer(t, "http", "--cors=*"), header: http.Header{"Origin": {"https://page.example"}}}
		for path, want := range map[string]int{"/v3/kv/range": 200, "/api/v1/session": 403} {
			if status, _ := b.do("POST", path, `{"key": "YQ=="}`); status != want {
				t.Errorf("POST %s by a page: %d, want %d", path, status, want)
			}
		}
		b.header = http.Header{"Host": {"page.example"}, "Accept-Language": {"en"}}
		if status, _ := b.do("GET", "/api/v1/ls", ""); status != http.StatusMisdirectedRequest {
			t.Errorf("GET ls at a foreign name: %d", status)
		}
	})
}

func TestConsole_Backups(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := &browser{t: t, address: startServer(t, "http", "--backup-to="+dir)}
	wait.For(t, "the first backup", func() bool {
		backup, _ := b.get("cluster")["backup"].(map[string]any)
		return backup != nil && backup["last"] != nil && backup["verified"] == true
	})
	status, made := b.do("POST", "/api/v1/backups", "")
	if status != http.StatusOK || made["verified"] != true {
		t.Fatalf("make a backup: %d %v", status, made)
	}
	list := b.get("backups")
	if ids := lines(list, "backups", "id"); len(ids) < 2 || ids[0] != made["id"] || list["location"] != dir {
		t.Errorf("%v, want %v first", list, made)
	}
	if status, response := b.do("POST", fmt.Sprintf("/api/v1/backups/%s/verify", made["id"]), ""); status != http.StatusOK || response["verified"] != true {
		t.Errorf("verify: %d %v", status, response)
	}
	if status, _ := b.do("POST", "/api/v1/backups/missing/verify", ""); status != http.StatusNotFound {
		t.Errorf("verify a missing one: %d", status)
	}
}

func TestConsole_RestoreStepsNeedAKeyOnlyForEncryptedBackups(t *testing.T) {
	t.Parallel()
	key, err := age.GenerateHybridIdentity()
	must(t, err)
	recipients := map[bool]string{true: key.Recipient().String()}
	for _, encrypted := range []bool{true, false} {
		to := "--backup-to=" + t.TempDir()
		writer := &browser{t: t, address: startServer(t, "http", to, "--backup-recipients="+recipients[encrypted])}
		wait.For(t, "the first backup", func() bool { return len(lines(writer.get("backups"), "backups", "id")) > 0 })

		// A member of another cluster lists these backups, but adds none.
		other := &browser{t: t, address: startServer(t, "http", to, "--backup-recipients="+recipients[!encrypted])}
		for _, path := range []string{"backups/steps", "backups/steps?revision=1"} {
			if steps := fmt.Sprint(other.get(path)); strings.Contains(steps, "--identity") != encrypted {
				t.Errorf("%s with encrypted=%t: %s", path, encrypted, steps)
			}
		}
	}
}

func TestConsole_Samples(t *testing.T) {
	t.Parallel()
	address := startServer(t, "http")
	c, err := login(t, address, "", "")
	must(t, err)
	b := &browser{t: t, address: address}
	var last map[string]any
	wait.For(t, "a second with writes", func() bool {
		_, err := c.Put(t.Context(), "k", "v")
		must(t, err)
		last = b.get("samples")
		for i, writes := range last["writes"].([]any) {
			rate, _ := writes.(float64) // null after an interruption
			if rate > 0 && last["write_p50_ms"].([]any)[i] != nil && last["sync_ms"].([]any)[i] != nil {
				return true
			}
		}
		return false
	})
	end := last["end"].(string)
	if n := len(b.get("samples?since=" + end)["writes"].([]any)); n > 100 {
		t.Errorf("%d samples since %s", n, end)
	}
	if got := b.get("samples?since=2100-01-01T00:00:00Z")["writes"].([]any); len(got) != 0 {
		t.Errorf("samples of the future: %v", got)
	}
}

// A compaction removes versions while they are read. The response is then that of a moment
// afterwards, or says that the revision is compacted.
func TestConsole_ReadsDuringCompactions(t *testing.T) {
	testenv.Parallel(t)
	address := startServer(t, "http", "--value-cache-bytes=1KiB", "--compaction-sleep-interval=0s")
	c, err := login(t, address, "", "")
	must(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var revision atomic.Int64
	revision.Store(1)
	began := time.Now()
	running.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			key := fmt.Sprint("/k/", i%5)
			_, _ = c.Delete(ctx, key)
			r, err := c.Put(ctx, key, strings.Repeat("v", 100))
			if err != nil {
				return
			}
			revision.Store(r.Header.Revision)
			if i%5 == 0 {
				_, _ = c.Compact(ctx, r.Header.Revision-1)
			}
		}
	})
	paths := []string{"history?key=/k/1", "deleted", "keys?revision=%d", "ls?prefix=/k/&revision=%d", "diff?from=%d", "search?text=v", "rare"}
	succeeded := make([]atomic.Bool, len(paths))
	for i, path := range paths {
		running.Go(func() {
			for ctx.Err() == nil {
				asked := path
				if strings.Contains(path, "%d") {
					asked = fmt.Sprintf(path, revision.Load())
				}
				r, err := http.Get("http://" + address + "/api/v1/" + asked)
				if err != nil {
					t.Error(err)
					return
				}
				text, _ := io.ReadAll(r.Body)
				r.Body.Close()
				if r.StatusCode == http.StatusOK {
					succeeded[i].Store(true)
				} else if !strings.Contains(string(text), "has been compacted") {
					t.Errorf("GET %s: %s %s", asked, r.Status, text)
					return
				}
			}
		})
	}
	for i, path := range paths {
		wait.For(t, "a successful GET "+path, func() bool { return succeeded[i].Load() || t.Failed() })
	}
	wait.For(t, "a second of reads", func() bool { return time.Since(began) >= time.Second })
}
