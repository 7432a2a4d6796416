package kvorum_test

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

const module = "github.com/kvorum/kvorum"

// allowedImports defines the imports between our own packages: a line "a < b,
// c" allows b and c to import a. All others are forbidden. "x..." means x and
// the packages below it.
//
// Adding an import is a decision about the architecture, not a way to make a
// build pass: change ARCHITECTURE.md in the same commit.
const allowedImports = `
fault    < follow, state..., replica, peer, watch, leader, rpc, api..., member, server..., listen, internal/gateway, internal/responselimit, proxy...
metric   < latency, tracing, follow, state..., replica..., wal, audit, peer, watch, leader, rpc, api..., member, server..., listen, proxy..., internal/exposition
latency  < replica, member, server, tracing, api, api/internal/gate, api/internal/httpapi
tracing  < member, server, api, api/internal/gate, proxy, cmd/kvorum/internal/proxies
internal/exposition < api/internal/ops, proxy
internal/build < api, api/internal/ops, member, ctl, ctl/internal/diagnose, cmd/kvorum/internal/man, cmd/kvorum/internal/serve
internal/backend < api..., member, server/archiver
internal/pending < listen, peer
internal/pause < leader, member, peer, follow, internal/coord..., ctl...
internal/pause < api/internal/gate, server/bootstrap, cmd/kvorum/internal/access
internal/socket  < listen, peer, server
internal/profiles < api/internal/ops, proxy
internal/health < leader, member, api, api/internal/httpapi, internal/backend, ctl/internal/diagnose
internal/consensus/successor < replica, leader, member
internal/consensus/accident  < member
internal/datamark < server..., cmd/kvorum/internal/recovery
state            < internal/consensus/accident
internal/lineage < internal/consensus/accident
internal/commandpb < ctl/internal/backups, proxy/internal/upstream
internal/machine   < cmd/kvorum/internal/local
internal/wire < state, api..., proxy/internal/merge
internal/rowfile < state/internal/table
internal/histogram < ctl/internal/load
internal/commandpb  < state, state/internal/timeline, state/internal/member, ctl/internal/cluster, ctl/internal/diagnose, leader, follow, api..., server, server/etcdimport
internal/lineage    < state, peer, leader, member, follow, backup, archive, api..., server..., ctl..., internal/health, internal/etcdfile
internal/shell      < server..., cmd/kvorum/internal/local, cmd/kvorum/internal/recovery, ctl/internal/folders, ctl/internal/printer, internal/health, member
internal/followpb   < follow, api/internal/gate, api/internal/httpapi, api/internal/v3, ctl/internal/cluster
internal/lockpb     < api/internal/gate, api/internal/record, api/internal/v3, internal/gateway, proxy, proxy/internal/namespace
internal/electionpb < api/internal/gate, api/internal/record, api/internal/v3, internal/gateway, proxy, proxy/internal/namespace
internal/gateway < api, proxy
internal/responselimit < api/internal/gate, api/internal/v3, proxy, proxy/internal/merge
internal/lineage    < state, peer, leader, member, follow, backup, archive, api..., server..., ctl..., internal/health, internal/folder
internal/loopback < config, internal/health, api/internal/v3, server, server/bootstrap, cmd/kvorum/internal/access
internal/certificate < api/internal/gate, listen, server..., cmd/kvorum...
internal/certificate < api/internal/httpapi, proxy, ctl/internal/auth
internal/pemfile < listen, ctl/internal/app, server..., api/internal/token, cmd/kvorum/internal/access
internal/pemfile < internal/certificate, ctl/internal/auth
internal/shell   < cmd/kvorum/internal/access, ctl/internal/exit, ctl/internal/discovery, internal/folder/plan
internal/durable < internal/certificate, internal/folder, archive, peer, member, server/bootstrap, ctl/internal/backups
internal/folder/plan < ctl/internal/folders, api/internal/httpapi
internal/folder/expiring < ctl/internal/folders, api/internal/v3
internal/folder  < internal/folder/plan
internal/lineage < internal/folder/plan
internal/folder  < ctl..., api/internal/httpapi

state/internal/table < state/internal/mvcc, state/internal/lease, state/internal/auth, state/internal/member, state/internal/alarm, state/internal/timeline, state
state/internal/ordered < state/internal/lease, state/internal/tree, state/internal/auth
state/internal/mvcc  < state, state/internal/tree, state/internal/timeline
state/internal/tree  < state
state/internal/lease < state
state/internal/auth  < state
state/internal/member < state
state/internal/alarm < state
state/internal/timeline < state
state                < watch, leader, follow, api..., member, server..., backup, internal/backend
internal/etcdfile    < backup, archive, follow, internal/etcdwal, ctl/internal/backups, server...
backup               < api/internal/v3, follow, server...
internal/backupurl   < config, archive
archive              < ctl/internal/backups, server..., cmd/kvorum/internal/recovery
server/archiver      < server

wal                      < replica/internal/raftlog, replica, member, server
replica/internal/raftlog < replica
replica                  < member, server
peer                     < member, server
watch                    < api..., member, server
leader                   < member, server
follow                   < server

audit  < api..., server
rpc    < api..., server, proxy, proxy/internal/merge, proxy/internal/upstream, internal/gateway, internal/responselimit, internal/backend
web    < api..., server
listen < server, proxy, proxy/internal/upstream
api/internal/gate    < api...
api/internal/record  < api/internal/gate, api/internal/v2, api/internal/v3
api/internal/usage   < api...
api/internal/v3      < api
api/internal/v2      < api
api/internal/httpapi < api
api/internal/token   < api...
api/internal/password < api...
api/internal/console < api
console < server
api/internal/ops     < api...
api    < server...
member < server...
config < server..., kvorum, dev, ctl/internal/backups, cmd/kvorum...
server/bootstrap < server, server/restore, server/etcdimport, cmd/kvorum/internal/access, cmd/kvorum/internal/recovery
server/restore < server/etcdimport, cmd/kvorum/internal/recovery, cmd/kvorum/internal/serve
server/etcdimport < cmd/kvorum/internal/recovery
internal/etcdwal < server/etcdimport, cmd/kvorum/internal/recovery
internal/filelock < server/bootstrap, server/etcdimport, internal/etcdwal, internal/machine
server < kvorum, internal/cluster, cmd/kvorum, cmd/kvorum/internal/serve
kvorum < internal/cluster, kvorumtest
internal/cluster < kvorumtest, dev
internal/logging < kvorumtest, dev, server, cmd/kvorum/internal/proxies, cmd/kvorum/internal/serve
internal/machine < listen, proxy, internal/health, api, api/internal/httpapi, api/internal/ops, server, ctl/internal/diagnose, cmd/kvorum/internal/tuning
dev    < cmd/kvorum/internal/serve
proxy/internal/upstream  < proxy
proxy/internal/namespace < proxy, proxy/internal/merge
proxy/internal/merge     < proxy
proxy  < cmd/kvorum/internal/proxies
ctl    < cmd/kvorum...
ctl/internal/load < ctl/internal/bench
ctl/internal/cli  < ctl...
ctl/internal/app      < ctl...
ctl/internal/exit     < ctl...
ctl/internal/printer  < ctl...
ctl/internal/tty      < ctl...
ctl/internal/auth     < ctl
ctl/internal/backups  < ctl
ctl/internal/bench    < ctl
ctl/internal/cluster  < ctl, ctl/internal/diagnose
ctl/internal/diagnose < ctl
ctl/internal/dirs     < ctl, ctl/internal/v2
ctl/internal/folders  < ctl, ctl/internal/syncdir
ctl/internal/history  < ctl, ctl/internal/folders, ctl/internal/kv
ctl/internal/kv       < ctl, ctl/internal/locks
ctl/internal/lease    < ctl
ctl/internal/mirror   < ctl
ctl/internal/syncdir  < ctl
ctl/internal/v2       < ctl
cmd/kvorum/internal/access   < cmd/kvorum
cmd/kvorum/internal/local    < cmd/kvorum...
cmd/kvorum/internal/man      < cmd/kvorum
cmd/kvorum/internal/proxies  < cmd/kvorum
cmd/kvorum/internal/recovery < cmd/kvorum
cmd/kvorum/internal/serve    < cmd/kvorum, cmd/kvorum/internal/settings
cmd/kvorum/internal/settings < cmd/kvorum
cmd/kvorum/internal/tuning   < cmd/kvorum/internal/proxies, cmd/kvorum/internal/recovery, cmd/kvorum/internal/serve
internal/apiclient < ctl...
internal/coord         < internal/coord..., api, api/internal/httpapi, proxy, ctl...
internal/coord/view    < internal/coord..., ctl...
internal/coord/modules < api, proxy
internal/coord/services   < internal/coord/modules, internal/coord/dnsserver, ctl/internal/syncdir, ctl/internal/discovery, ctl/internal/folders
internal/coord/folderpoll < internal/coord/modules
internal/coord/services   < internal/coord/machines, ctl/internal/syncdir/internal/render, api, ctl/internal/auth
internal/coord/machines   < internal/coord/modules, ctl...
internal/folder  < ctl/internal/syncdir/internal/render
internal/durable < ctl/internal/syncdir, ctl/internal/folders, cmd/kvorum/internal/access
ctl/internal/syncdir/internal/render < ctl/internal/syncdir
internal/coord/dnsserver  < api, server, proxy, cmd/kvorum/internal/proxies
ctl/internal/discovery < ctl
ctl/internal/locks     < ctl
ctl/internal/queues    < ctl
ctl/internal/quotas    < ctl
ctl/internal/child < ctl...
internal/coord/kv     < internal/coord..., ctl...
internal/coord/reserve < internal/coord/queue, api/internal/gate
internal/queuelease < internal/coord/queue, state, state/internal/lease
fault < internal/coord/queue
internal/coord/tenure < internal/coord..., ctl...
internal/coord/lock   < internal/coord..., ctl...
internal/coord/queue  < internal/coord/modules, ctl/internal/queues, ctl/internal/auth
ctl/internal/check     < ctl/internal/discovery
internal/lineage < internal/coord/view
rpc    < internal/coord, ctl/internal/app
metric < internal/coord...
`

// forbiddenImports restricts the imports of packages outside this module, and
// repeats the most important rules of allowedImports with their reasons.
var forbiddenImports = []struct {
	packages string // "x..." means x and the packages below it
	imports  string // separated by spaces, "x..." as above
	reason   string
}{
	{"state...", "net... os... time context math/rand... crypto/rand log... google.golang.org/grpc... go.etcd.io/raft/... github.com/prometheus/...",
		"I2: apply is a function of state and entry, without clocks, randomness, files or network"},
	{"replica", module + "/state... google.golang.org/grpc... github.com/cockroachdb/pebble/v2",
		"replica orders commands; it does not interpret them"},
	{"wal", "go.etcd.io/raft/... " + module + "/state...",
		"the log stores bytes, independent of raft and of the state"},
	{"api...", "go.etcd.io/raft/... github.com/cockroachdb/pebble/... " + module + "/replica... " + module + "/wal",
		"api uses the interfaces that member implements, not consensus or storage directly"},
	{"watch", "go.etcd.io/raft/... google.golang.org/grpc... " + module + "/replica...", "watch distributes events; it does not depend on consensus or network"},
	{"leader", "go.etcd.io/raft/... google.golang.org/grpc... " + module + "/replica...", "the tasks of the leader propose commands through a function that member provides"},
	{"proxy...", module + "/state... " + module + "/replica... " + module + "/member... " + module + "/server... " + module + "/api...", "a proxy uses the public APIs only"},
	{"ctl...", module + "/state... " + module + "/replica... " + module + "/member... " + module + "/server... " + module + "/api...", "the command line client uses the public APIs only"},
}

// Only pebblePackages may import Pebble. vfsPackages may also import its file
// system.
var (
	pebblePackages = []string{"state/internal/table", "internal/rowfile"}
	vfsPackages    = []string{"wal", "member", "server", "replica", "replica/internal/raftlog", "state"}
)

type pkg struct {
	ImportPath string
	Dir        string
	Doc        string
	GoFiles    []string
	Imports    []string
	Deps       []string

	TestImports, XTestImports []string
}

// name is the path below the module, or "kvorum" for the module's own package.
func (p pkg) name() string { return nameOf(p.ImportPath) }

func nameOf(path string) string {
	if path == module {
		return "kvorum"
	}
	return strings.TrimPrefix(path, module+"/")
}

var listPackages = sync.OnceValues(func() ([]byte, error) {
	list := exec.Command("go", "list", "-buildvcs=false", "-json=ImportPath,Dir,Doc,GoFiles,Imports,Deps,TestImports,XTestImports", "./...")
	list.Env = testenv.CallerEnviron()
	return list.Output()
})

func packages(t *testing.T) []pkg {
	t.Helper()
	out, err := listPackages()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []pkg
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := d.Decode(&p); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

func matches(pattern, path string) bool {
	if base, below := strings.CutSuffix(pattern, "..."); below {
		base = strings.TrimSuffix(base, "/")
		return path == base || strings.HasPrefix(path, base+"/")
	}
	return path == pattern
}

func matchesAny(patterns []string, path string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool { return matches(p, path) })
}

// importers returns allowedImports as a map from a package to those that may
// import it.
func importers(t *testing.T) map[string][]string {
	t.Helper()
	rules := map[string][]string{}
	for line := range strings.Lines(allowedImports) {
		line = strings.TrimSpace(line)
		if line == "" {
			continue
		}
		imported, allowed, found := strings.Cut(line, "<")
		if !found {
			t.Fatalf("allowedImports: no < in %q", line)
		}
		imported = strings.TrimSpace(imported)
		for importer := range strings.SplitSeq(allowed, ",") {
			rules[imported] = append(rules[imported], strings.TrimSpace(importer))
		}
	}
	return rules
}

func TestImports_Allowed(t *testing.T) {
	rules := importers(t)
	for _, p := range packages(t) {
		if matchesAny([]string{"test...", "examples...", "internal/testenv..."}, p.name()) {
			continue // may import everything
		}
		for _, imported := range p.Imports {
			if imported != module && !strings.HasPrefix(imported, module+"/") {
				continue
			}
			target := nameOf(imported)
			if !matchesAny(rules[target], p.name()) {
				t.Errorf("%s imports %s, which allowedImports in arch_test.go does not allow", p.name(), target)
			}
		}
	}
}

func TestImports_Forbidden(t *testing.T) {
	for _, p := range packages(t) {
		for _, rule := range forbiddenImports {
			if !matches(rule.packages, p.name()) {
				continue
			}
			for _, imported := range p.Imports {
				if matchesAny(strings.Fields(rule.imports), imported) {
					t.Errorf("%s must not import %s: %s", p.name(), imported, rule.reason)
				}
			}
		}
		if matches("test...", p.name()) {
			continue
		}
		for _, imported := range p.Imports {
			allowed := pebblePackages
			if strings.HasPrefix(imported, "github.com/cockroachdb/pebble/v2/vfs") {
				allowed = slices.Concat(pebblePackages, vfsPackages)
			}
			if strings.HasPrefix(imported, "github.com/cockroachdb/pebble/") && !slices.Contains(allowed, p.name()) {
				t.Errorf("%s must not import %s: only %s may", p.name(), imported, strings.Join(allowed, ", "))
			}
		}
	}
}

// TestState_IsDeterministic forbids goroutines and select statements in state
// (I2).
func TestState_IsDeterministic(t *testing.T) {
	for _, p := range packages(t) {
		if !matches("state...", p.name()) {
			continue
		}
		for _, file := range p.GoFiles {
			fset := token.NewFileSet()
			parsed, err := parser.ParseFile(fset, filepath.Join(p.Dir, file), nil, 0)
			if err != nil {
				t.Fatal(err)
			}
			ast.Inspect(parsed, func(n ast.Node) bool {
				switch n.(type) {
				case *ast.GoStmt:
					t.Errorf("%s: go statement in state (I2)", fset.Position(n.Pos()))
				case *ast.SelectStmt:
					t.Errorf("%s: select statement in state (I2)", fset.Position(n.Pos()))
				}
				return true
			})
		}
	}
}

// TestMember_KnowsNoClients checks that a member can be built without what serves clients, also
// through other packages.
func TestMember_KnowsNoClients(t *testing.T) {
	imports := map[string][]string{}
	for _, p := range packages(t) {
		imports[p.ImportPath] = p.Imports
	}
	serving := strings.Fields("api... web listen audit console internal/gateway internal/exposition")
	seen := map[string]bool{}
	var visit func(path, way string)
	visit = func(path, way string) {
		if seen[path] {
			return
		}
		seen[path] = true
		way += " > " + nameOf(path)
		if matchesAny(serving, nameOf(path)) {
			t.Errorf("member depends on %s:%s", nameOf(path), way)
		}
		for _, imported := range imports[path] {
			visit(imported, way)
		}
	}
	visit(module+"/member", "")
	if !seen[module+"/replica"] {
		t.Error("member does not import replica: does it still exist?")
	}
}

// TestTests_AreIsolated checks that tests import package testenv, directly or not, if they start programs or test code
// that reads variables.
func TestTests_AreIsolated(t *testing.T) {
	all := packages(t)
	deps := map[string][]string{}
	for _, p := range all {
		deps[p.ImportPath] = p.Deps
	}
	readVariables := []string{module + "/config", module + "/archive", module + "/tracing", module + "/ctl/internal/app"}
	for _, p := range all {
		direct := slices.Concat(p.TestImports, p.XTestImports)
		if len(direct) == 0 {
			continue
		}
		linked := slices.Concat(direct, p.Deps, []string{p.ImportPath})
		for _, imported := range direct {
			linked = append(linked, deps[imported]...)
		}
		exposed := slices.Contains(direct, "os/exec") || slices.ContainsFunc(linked, func(path string) bool { return slices.Contains(readVariables, path) })
		if exposed && !slices.Contains(linked, module+"/internal/testenv") {
			t.Errorf("the tests of %s depend on their caller's environment: import _ %q", p.name(), module+"/internal/testenv")
		}
	}
}

func TestPackages_HaveDocs(t *testing.T) {
	for _, p := range packages(t) {
		if len(p.GoFiles) > 0 && p.Doc == "" {
			t.Errorf("%s has no package doc", p.name())
		}
	}
}

// TestImportRules checks that allowedImports does not allow what the
// architecture forbids.
func TestImportRules(t *testing.T) {
	rules := importers(t)
	for _, forbidden := range [][2]string{
		{"state/internal/mvcc", "state/internal/lease"}, // I9: siblings
		{"state", "watch"},
		{"replica", "state"},
		{"api/internal/v3", "member"},
		{"ctl", "state"},
		{"wal", "replica"},
		{"member", "api"},
		{"peer", "listen"},
	} {
		if matchesAny(rules[forbidden[1]], forbidden[0]) {
			t.Errorf("allowedImports allows %s to import %s", forbidden[0], forbidden[1])
		}
	}
	if !matches("net...", "net/http") || matches("net...", "network") || !matches("state...", "state") {
		t.Error("matches does not implement the patterns")
	}
}
