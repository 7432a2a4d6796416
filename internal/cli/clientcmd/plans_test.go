package clientcmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/proxy"
	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/proxytest"
	"github.com/kvorum/kvorum/kvorumtest"
)

// A planCase is an operation that the CLI and the console must execute alike. In states, "a=1" is a key below the
// folder of the case, "a=1@lease" has a lease, "a=1@ttl" has a v2 TTL, and "-a" deletes a key.
type planCase struct {
	name          string
	before, after string // written before and after the revision REV
	operation     string
	from, to      string
	document      string
	prune, force  bool
	skipTTL       bool // only the CLI has this option

	want      string
	revisions int64  // that the operation takes
	fails     string // what the CLI says; the API reports it as an error or a conflict
	warns     string
}

var planCases = []planCase{
	{name: "a shortened list loses its tail", before: "a/l/0=x a/l/1=y a/o=1", operation: "apply",
		document: "l: [z]\ntls: {}", want: "a/l/0=z a/o=1 a/tls=", revisions: 1},
	{name: "an empty list replaces a list", before: "a/l/0=x a/l/1/u=y", operation: "apply",
		document: "l: []", want: "a/l=", revisions: 1},
	{name: "a list replaces a value", before: "a/l=v", operation: "apply",
		document: "l: [x]", want: "a/l/0=x", revisions: 1},
	{name: "copy rewrites equal keys", before: "a/k=1 b/k=1", operation: "cp", from: "a/", to: "b/",
		want: "a/k=1 b/k=1", revisions: 1},
	{name: "move resumes", before: "a/1= a/2= b/1=", operation: "mv", from: "a/", to: "b/",
		want: "b/1= b/2=", revisions: 1},
	{name: "prune spares owned keys", before: "a/d/=@ttl a/d/in=1 a/l=1@lease a/o=1 a/t=1@ttl", operation: "apply",
		document: "n: 1", prune: true, want: "a/d/=@ttl a/d/in=1 a/l=1@lease a/n=1 a/t=1@ttl", revisions: 1},
	{name: "prune can spare TTLs", before: "a/d/=@ttl a/d/in=1 a/l=1@lease a/o=1 a/t=1@ttl", operation: "apply",
		document: "n: 1", prune: true, skipTTL: true, want: "a/d/=@ttl a/d/in=1 a/l=1@lease a/n=1 a/t=1@ttl", revisions: 1},
	{name: "apply keeps leases", before: "a/l=1@lease a/t=1@ttl", operation: "apply",
		document: "l: 2\nt: 2", want: "a/l=2@lease a/t=2", revisions: 1, warns: "removes the TTL"},
	{name: "apply can spare TTLs", before: "a/l=1@lease a/t=1@ttl", operation: "apply", skipTTL: true,
		document: "l: 2\nt: 2", want: "a/l=2@lease a/t=1@ttl", revisions: 1},
	{name: "an empty mapping overwrites nothing", before: "a/d/k=1 a/k=on", operation: "apply",
		document: "d: {}\nk: {}", want: "a/d/k=1 a/k=on"},
	{name: "a lease is granted", operation: "apply", document: "keys: {l: {value: x, lease: 7f, ttl: 600}}",
		want: "a/l=x@lease", revisions: 1},
	{name: "a stale export", before: "a/k=1", after: "a/k=2", operation: "apply",
		document: "revision: REV\nkeys: {k: 1}", want: "a/k=2", fails: "changed in the store"},
	{name: "a deletion since the export", before: "a/k=1", after: "-a/k", operation: "apply",
		document: "revision: REV\nkeys: {k: 1}", fails: "changed in the store"},
	{name: "a forced export", before: "a/k=1", after: "a/k=2", operation: "apply", force: true,
		document: "revision: REV\nkeys: {k: 1}", want: "a/k=1", revisions: 1},
	{name: "an export of another folder", before: "a/k=1", after: "a/k=2", operation: "apply",
		document: "# kvorum export /other/\nrevision: REV\nkeys: {k: 1}", want: "a/k=1", revisions: 1},
	{name: "a JSON export of another folder", after: "a/k=2", operation: "apply",
		document: `{"revision": REV, "keys": {"k": "1"}}`, want: "a/k=1", revisions: 1},
	{name: "a stale JSON export", before: "a/k=1", after: "a/k=2", operation: "apply",
		document: `{"revision": REV, "keys": {"k": "1"}}`, want: "a/k=2", fails: "changed in the store"},
	{name: "an export of another cluster", before: "a/k=1", after: "a/k=2", operation: "apply", revisions: 1,
		document: "# history: " + strings.Repeat("1", 32) + "\nrevision: REV\nkeys: {k: 1}", want: "a/k=1"},
	{name: "an oversized value", operation: "apply", document: "a: 1\nm: OVERSIZED", fails: "has 1700000 bytes"},
	{name: "an ambiguous document", operation: "apply", document: "a/b: 1\na: {b: 2}", fails: "given twice"},
	{name: "copy", before: "a/k=1 a/l=1@lease", operation: "cp", from: "a/", to: "b/",
		want: "a/k=1 a/l=1@lease b/k=1 b/l=1", revisions: 1},
	{name: "copy onto another value", before: "a=1 b=2", operation: "cp", from: "a", to: "b", want: "a=1 b=2",
		fails: "another value"},
	{name: "copy onto a TTL", before: "a=1 b=1@ttl", operation: "cp", from: "a", to: "b", want: "a=1 b=1",
		revisions: 1, warns: "removes the TTL"},
	{name: "copy onto a lease", before: "a=1 b=1@lease", operation: "cp", from: "a", to: "b", want: "a=1 b=1",
		revisions: 1, warns: "the lease of its destination"},
	{name: "move", before: "a/k=1 a/l=1@lease a/t=1@ttl b/k=2", operation: "mv", from: "a/", to: "b/", force: true,
		want: "b/k=1 b/l=1@lease b/t=1", revisions: 1, warns: "removes the TTL"},
	{name: "move can spare TTLs", before: "a/k=1 a/t=1@ttl", operation: "mv", from: "a/", to: "b/", skipTTL: true,
		want: "a/t=1@ttl b/k=1", revisions: 1},
	{name: "move in steps", before: "a/1= a/2= a/3= a/4= a/5= a/6= a/7= a/8=", operation: "mv", from: "a/", to: "b/",
		want: "b/1= b/2= b/3= b/4= b/5= b/6= b/7= b/8=", revisions: 2},
	{name: "move into itself", before: "a/k=1", operation: "mv", from: "a/", to: "a/b/", want: "a/k=1",
		fails: "contain each other"},
	{name: "move without permission", before: "a/k=1", operation: "mv", from: "a/", to: "/secret/", want: "a/k=1",
		fails: "permission denied"},
	{name: "delete", before: "a/k=1 a/l=1@lease a0=1", operation: "del", want: "a0=1", revisions: 1},
	{name: "restore", before: "a/c=1 a/d=1 a/l=1@lease a/t=1@ttl", after: "a/c=2 -a/d a/l=2 -a/t a/n=1 a/u=1@ttl",
		operation: "restore-prefix", want: "a/c=1 a/d=1 a/l=2 a/t=1 a/u=1@ttl", revisions: 1, warns: "removes the TTL"},
	{name: "restore can spare TTLs", before: "a/c=1 a/t=1@ttl", after: "a/c=2 -a/t a/u=1@ttl", skipTTL: true,
		operation: "restore-prefix", want: "a/c=1 a/u=1@ttl", revisions: 1},
}

// planCluster is a member with authentication and a proxy. The user ann may read and write /t/.
type planCluster struct {
	root          *clientv3.Client
	member, proxy string
}

func succeed[T any](t *testing.T, result T, err error) T {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
	return result
}

func startPlanCluster(t *testing.T) planCluster {
	cluster := kvorumtest.Start(t, 1, "--max-txn-ops=8", "--bcrypt-cost=4", "--console=api")
	p := planCluster{member: strings.TrimPrefix(cluster.Endpoints()[0], "http://")}
	for _, line := range []string{
		"user add root:pw", "user grant-role root root", "user add ann:pw", "role add t", "user grant-role ann t",
		"role grant-permission t readwrite /t/ --prefix", "auth enable",
	} {
		if code, _, stderr := runCommand("kvorum", "", strings.Fields(line+" --endpoints="+p.member)...); code != 0 {
			t.Fatal(line, stderr)
		}
	}
	root, err := clientv3.New(clientv3.Config{Endpoints: []string{p.member}, Username: "root", Password: "pw"})
	p.root = succeed(t, root, err)
	t.Cleanup(func() { root.Close() })
	p.proxy = proxytest.Start(t, proxy.Options{Endpoints: []string{p.member}})
	return p
}

// v2 sends a request to the v2 API as root, and returns the body of the response.
func (p planCluster) v2(t *testing.T, method, path string) string {
	r, _ := http.NewRequest(method, "http://root:pw@"+p.member+"/v2/keys"+path, nil)
	response, err := http.DefaultClient.Do(r)
	defer succeed(t, response, err).Body.Close()
	var body bytes.Buffer
	if _, err := body.ReadFrom(response.Body); err != nil || response.StatusCode >= 300 {
		t.Fatal(path, body.String(), err)
	}
	return body.String()
}

func (p planCluster) write(t *testing.T, base, state string) {
	for item := range strings.FieldsSeq(state) {
		pair, owner, _ := strings.Cut(item, "@")
		key, value, _ := strings.Cut(pair, "=")
		var err error
		switch {
		case key[0] == '-':
			_, err = p.root.Delete(t.Context(), base+key[1:])
		case owner == "ttl":
			p.v2(t, "PUT", fmt.Sprintf("%s%s?ttl=600&value=%s&dir=%t", base, key, value, strings.HasSuffix(key, "/")))
		case owner == "lease":
			lease, failed := p.root.Grant(t.Context(), 600)
			_, err = p.root.Put(t.Context(), base+key, value, clientv3.WithLease(succeed(t, lease, failed).ID))
		default:
			_, err = p.root.Put(t.Context(), base+key, value)
		}
		succeed(t, 0, err)
	}
}

func (p planCluster) read(t *testing.T, base string) (state string, revision int64) {
	r, err := p.root.Get(t.Context(), base, clientv3.WithPrefix())
	var items []string
	for _, kv := range succeed(t, r, err).Kvs {
		if string(kv.Key) == base { // the v2 API's marker of a parent directory
			continue
		}
		item := fmt.Sprintf("%s=%s", kv.Key[len(base):], kv.Value)
		if kv.Lease != 0 {
			item += "@lease"
		} else if strings.Contains(p.v2(t, "GET", string(kv.Key)), `"ttl"`) {
			item += "@ttl"
		}
		items = append(items, item)
	}
	return strings.Join(items, " "), r.Header.Revision
}

// byCommand executes a case with the CLI, and returns its error message.
func byCommand(t *testing.T, endpoint string, c planCase, revision int64) string {
	args := []string{c.operation, c.from, c.to}
	switch c.operation {
	case "apply":
		args = []string{"apply", "-", c.from, fmt.Sprint("--prune=", c.prune)}
	case "del":
		args[2] = "--prefix"
	case "restore-prefix":
		args[2] = fmt.Sprint("--at=", revision)
	}
	if c.force {
		args = append(args, "--force")
	}
	if c.skipTTL {
		args = append(args, "--skip-ttl")
	}
	code, _, stderr := runCommand("kvorum", c.document, append(args, "--user=ann:pw", "--endpoints="+endpoint)...)
	if code != 0 {
		return stderr
	}
	c.checkWarnings(t, stderr)
	return ""
}

func (c planCase) checkWarnings(t *testing.T, warnings string) {
	if !strings.Contains(warnings, c.warns) {
		t.Errorf("the warnings are %q, want %q", warnings, c.warns)
	}
}

func annAt(t *testing.T, endpoint string) *apiclient.Client {
	api := apiclient.New(apiclient.Options{
		Endpoints: []apiclient.Endpoint{{Network: "tcp", Address: endpoint}}, Login: kvstore.NewLogin("ann", "pw"),
	})
	t.Cleanup(api.Close)
	return api
}

func post[T any](t *testing.T, api *apiclient.Client, path string, request any) (T, error) {
	body, err := json.Marshal(request)
	return apiclient.Call[T](t.Context(), api, apiclient.Request{Method: "POST", Path: path, Body: succeed(t, body, err)})
}

// byPlan executes a case with the requests that the console sends, and returns its error message.
func byPlan(t *testing.T, endpoint string, c planCase, revision int64) string {
	operations := map[string]string{"apply": "apply", "cp": "copy", "mv": "move", "del": "delete", "restore-prefix": "restore"}
	request := map[string]any{
		"operation": operations[c.operation], "prefix": []byte(c.from), "to": []byte(c.to), "at": revision,
		"content": []byte(c.document), "prune": c.prune, "force": c.force,
	}
	if !strings.HasSuffix(c.from, "/") {
		request["keys"] = [][]byte{[]byte(c.from)}
	}
	api := annAt(t, endpoint)
	planned, err := post[struct {
		Conflicts int
		Warnings  []string
		Leases    []json.RawMessage
		Steps     []struct{ Txn json.RawMessage }
	}](t, api, "plan", request)
	if err != nil {
		return err.Error()
	}
	c.checkWarnings(t, strings.Join(planned.Warnings, "\n"))
	for _, lease := range planned.Leases {
		_, err := post[any](t, api, "/v3/lease/grant", lease)
		succeed(t, 0, err)
	}
	for _, step := range planned.Steps {
		if r, err := post[struct{ Succeeded bool }](t, api, "/v3/kv/txn", step.Txn); err != nil || !r.Succeeded {
			t.Fatalf("%s: %v, %v", step.Txn, r, err)
		}
	}
	if planned.Conflicts > 0 && !c.force {
		return "conflict: " + c.fails
	}
	return ""
}

func TestPlans_AreTheSameInCLIAndConsole(t *testing.T) {
	testenv.Full(t)
	p, runs := startPlanCluster(t), 0
	oversized := strings.Repeat("x", 1_700_000) // not in planCases, which every command of a script initializes
	for _, c := range planCases {
		for _, route := range []struct {
			name, endpoint string
			run            func(*testing.T, string, planCase, int64) string
		}{
			{"CLI", p.member, byCommand}, {"CLI by proxy", p.proxy, byCommand},
			{"console", p.member, byPlan}, {"console by proxy", p.proxy, byPlan},
		} {
			if c.skipTTL && strings.HasPrefix(route.name, "console") {
				continue
			}
			t.Run(c.name+"/"+route.name, func(t *testing.T) {
				runs++
				base, c := fmt.Sprintf("/t/%d/", runs), c
				p.write(t, base, c.before)
				_, exported := p.read(t, base)
				p.write(t, base, c.after)
				_, before := p.read(t, base)
				if c.from == "" {
					c.from = "a/"
				}
				if c.from = base + c.from; !strings.HasPrefix(c.to, "/") {
					c.to = base + c.to
				}
				c.document = strings.NewReplacer("REV", strconv.FormatInt(exported, 10), "OVERSIZED", oversized).Replace(c.document)

				failure := route.run(t, route.endpoint, c, exported)
				if (failure == "") != (c.fails == "") || !strings.Contains(failure, c.fails) {
					t.Errorf("the error is %.300q, want %q", failure, c.fails)
				}
				if got, after := p.read(t, base); got != c.want || after-before != c.revisions {
					t.Errorf("got %.300q in %d revisions, want %q in %d", got, after-before, c.want, c.revisions)
				}
			})
		}
	}

	t.Run("a plan checks quotas", func(t *testing.T) {
		runCommand("kvorum", "", "quota", "set", "/t/q/", "--keys=8", "--user=root:pw", "--endpoints="+p.member)
		c := planCase{operation: "apply", from: "/t/q/", document: "l: [1, 2, 3, 4, 5, 6, 7, 8, 9]"}
		if failure := byPlan(t, p.member, c, 0); !strings.Contains(failure, "the quota of /t/q/ is 8 keys") {
			t.Errorf("the error is %q", failure)
		}
	})

	t.Run("exports are equal", func(t *testing.T) {
		large := strings.Repeat("x", 1<<20) // five of them need two pages
		p.write(t, "/t/e/", fmt.Sprintf("1=%[1]s 2=%[1]s 3=%[1]s 4=%[1]s 5=%[1]s l/0=no", large))
		for _, name := range []string{"flat.yaml", "flat.json", "nested.yaml"} {
			file, nested := filepath.Join(t.TempDir(), name), name == "nested.yaml"
			runCommand("kvorum", "", "export", "/t/e/", file, fmt.Sprint("--nested=", nested), "--user=ann:pw", "--endpoints="+p.proxy)
			want, err := os.ReadFile(file)
			request, got := map[string]any{"prefix": []byte("/t/e/"), "format": filepath.Ext(name)[1:], "nested": nested}, ""
			for more := true; more; {
				page, err := post[map[string]any](t, annAt(t, p.proxy), "export", request)
				got += succeed(t, page, err)["text"].(string)
				request["after"], more = page["next"]
			}
			short := func(text string) string { return strings.ReplaceAll(text, large, "large") }
			if diff := cmp.Diff(short(string(succeed(t, want, err))), short(got)); diff != "" {
				t.Errorf("%s: %s", name, diff)
			}
		}
	})

	t.Run("unreadable keys stay hidden", func(t *testing.T) {
		p.write(t, "/secret/", "k=1")
		api := annAt(t, p.member)
		if page, err := post[struct{ Keys int }](t, api, "export", map[string]any{"prefix": []byte("/secret/")}); page.Keys != 0 {
			t.Errorf("exported %v, %v", page, err)
		}
		for _, operation := range []string{"put", "copy", "delete", "restore"} {
			request := map[string]any{"operation": operation, "keys": [][]byte{[]byte("/secret/k")}, "to": []byte("/t/x"), "at": 1}
			if _, err := post[any](t, api, "plan", request); err == nil || !strings.Contains(err.Error(), "permission denied") {
				t.Errorf("%s: %v", operation, err)
			}
		}
	})
}
