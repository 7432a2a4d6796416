package repository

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

const (
	module = "github.com/kvorum/kvorum"
	root   = "../.." // the module's directory
)

// levels lists the packages from the lowest level to the highest. A package may import those of its own level and of
// lower ones. "|" separates the groups a and b of a level, which do not import each other. A group b runs in clients, so it
// imports no group a of a lower level either. "x..." means x and the packages below it, and the longest pattern that matches
// a package determines its level. ARCHITECTURE.md describes the levels.
var levels = []string{
	"fault metric internal/base...",
	"internal/rules... internal/format/queuepb",
	"audit config latency listen rpc tracing wal web internal/format...",
	"archive backup follow leader member... peer replica... state... watch internal/backend internal/rules/dataloss internal/rules/failstop internal/rules/standby | internal/connect... internal/recipe...",
	"api... console proxy... internal/serve... | client internal/connect/cluster internal/recipe/registrar internal/recipe/worker",
	"cmd... ctl... dev kvorum kvorumtest server... internal/cli... internal/devcluster",
	"examples... test... internal/testenv...",
}

// forbiddenImports lists further restrictions, within a level and on other modules.
var forbiddenImports = []struct {
	packages string // "x..." means x and the packages below it
	imports  string // separated by spaces, "x..." as above
	reason   string
}{
	{"state...", module + "/rpc " + module + "/watch " + module + "/replica... " + module + "/peer " + module + "/wal " + module + "/config", "the state depends on neither consensus nor transport"},
	{"state/internal/mvcc", module + "/state/internal/lease", "I9: package state connects its parts"},
	{"peer", module + "/listen " + module + "/state... " + module + "/replica...", "peer carries messages over the connections that it is given"},
	{"state...", "net... os... time context math/rand... crypto/rand log... google.golang.org/grpc... go.etcd.io/raft/... github.com/prometheus/...",
		"I2: apply is a function of state and entry, without clocks, randomness, files or network"},
	{"replica", module + "/state... google.golang.org/grpc... github.com/cockroachdb/pebble/v2",
		"replica orders commands; it does not interpret them"},
	{"wal", "go.etcd.io/raft/... " + module + "/state...",
		"the log stores bytes, independent of raft and of the state"},
	{"api...", "go.etcd.io/raft/... github.com/cockroachdb/pebble/... " + module + "/replica... " + module + "/wal " + module + "/member... " + module + "/peer " + module + "/leader",
		"api uses the interfaces that member implements, not consensus or storage directly"},
	{"api/internal/v3", module + "/internal/recipe...", "what etcd's API knows about recipes is in package quotaclass"},
	{"api/internal/gate", module + "/internal/recipe...", "what admission knows about recipes is in package quotaclass"},
	{"watch", "go.etcd.io/raft/... google.golang.org/grpc... " + module + "/replica...", "watch distributes events; it does not depend on consensus or network"},
	{"leader", "go.etcd.io/raft/... google.golang.org/grpc... " + module + "/replica...", "the tasks of the leader propose commands through a function that member provides"},
	{"internal/base...", "go.etcd.io/...", "the libraries in base know nothing of etcd's API or of Raft"},
	{"internal/rules...", "os... net/http... log... google.golang.org/grpc...", "rules decide; their callers do the I/O"},
	{"internal/format...", "go.etcd.io/etcd/client/... " + module + "/config", "formats encode and decode; they depend on neither a cluster nor settings"},
	{"internal/connect...", module + "/internal/recipe... " + module + "/internal/format/folder", "reaching a cluster does not depend on what is stored in it"},
	{"proxy...", module + "/state... " + module + "/replica... " + module + "/member... " + module + "/server... " + module + "/api... " + module + "/watch " + module + "/peer", "a proxy uses the public APIs only"},
	{"ctl...", module + "/state... " + module + "/replica... " + module + "/member... " + module + "/server... " + module + "/api...", "the command line client uses the public APIs only"},
	{"internal/cli...", module + "/state... " + module + "/replica... " + module + "/member... " + module + "/server... " + module + "/api...", "package ctl uses it"},
}

// Only pebblePackages may import Pebble. vfsPackages may also import its file
// system.
var (
	pebblePackages = []string{"state/internal/table", "internal/format/rowfile"}
	vfsPackages    = []string{"wal", "member", "server", "replica", "replica/internal/raftlog", "state"}
)

type pkg struct {
	ImportPath string
	Dir        string
	Doc        string
	GoFiles    []string
	Imports    []string
	Deps       []string

	TestGoFiles, XTestGoFiles []string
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

// A listing runs "go list" once, and returns its output.
type listing func() ([]byte, error)

var withProcessTests, withoutProcessTests = newListing(processTag), newListing("")

func newListing(tags string) listing {
	return sync.OnceValues(func() ([]byte, error) {
		list := exec.Command("go", "list", "-buildvcs=false", "-tags="+tags,
			"-json=ImportPath,Dir,Doc,GoFiles,Imports,Deps,TestGoFiles,XTestGoFiles,TestImports,XTestImports", "./...")
		list.Dir = root
		list.Env = testenv.CallerEnviron()
		return list.Output()
	})
}

func packages(t *testing.T) []pkg {
	t.Helper()
	return withProcessTests.packages(t)
}

func (l listing) packages(t *testing.T) []pkg {
	t.Helper()
	out, err := l()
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

// place returns the level of a package and its group within the level. The level is -1 if no pattern matches.
func place(name string) (level, group int) {
	level, longest := -1, 0
	for l, groups := range levels {
		for g, patterns := range strings.Split(groups, "|") {
			for pattern := range strings.FieldsSeq(patterns) {
				if matches(pattern, name) && len(pattern) > longest {
					level, group, longest = l, g, len(pattern)
				}
			}
		}
	}
	return level, group
}

// mayImport reports whether levels allows an import.
func mayImport(importer, imported string) bool {
	from, fromGroup := place(importer)
	to, toGroup := place(imported)
	if to == from || fromGroup > 0 && to >= 0 && strings.Contains(levels[to], "|") {
		return to <= from && toGroup == fromGroup
	}
	return to < from
}

// forbidden returns why forbiddenImports forbids an import, or "".
func forbidden(importer, importPath string) string {
	for _, rule := range forbiddenImports {
		if matches(rule.packages, importer) && matchesAny(strings.Fields(rule.imports), importPath) {
			return rule.reason
		}
	}
	return ""
}

func TestImports_PointDownwards(t *testing.T) {
	for _, p := range packages(t) {
		if level, _ := place(p.name()); level < 0 {
			t.Errorf("%s has no level: move it into one of the folders in internal", p.name())
			continue
		}
		for _, imported := range p.Imports {
			if matches(module+"...", imported) && !mayImport(p.name(), nameOf(imported)) {
				t.Errorf("%s imports %s, which is not below it: see levels in arch_test.go", p.name(), nameOf(imported))
			}
		}
	}
}

func TestImports_Forbidden(t *testing.T) {
	for _, p := range packages(t) {
		for _, imported := range p.Imports {
			if reason := forbidden(p.name(), imported); reason != "" {
				t.Errorf("%s must not import %s: %s", p.name(), imported, reason)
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
	serving := strings.Fields("api... web listen audit console internal/serve...")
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

func TestClient_LinksNoServer(t *testing.T) {
	all := packages(t)
	client := all[slices.IndexFunc(all, func(p pkg) bool { return p.name() == "client" })]
	heavy := strings.Fields("github.com/cockroachdb/... go.etcd.io/raft/... github.com/aws/... github.com/spf13/...")
	for _, linked := range client.Deps {
		if matchesAny(heavy, linked) {
			t.Errorf("package client links %s", linked)
		}
	}
}

// TestTests_AreIsolated checks that tests import package testenv, directly or not, if they start programs or test code
// that reads variables.
func TestTests_AreIsolated(t *testing.T) {
	all := slices.Concat(withProcessTests.packages(t), withoutProcessTests.packages(t))
	deps := map[string][]string{}
	for _, p := range all {
		deps[p.ImportPath] = p.Deps
	}
	readVariables := []string{module + "/config", module + "/archive", module + "/tracing", module + "/client"}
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

// TestImportRules checks that the rules reject what the architecture forbids.
func TestImportRules(t *testing.T) {
	for _, pair := range [][2]string{
		{"state/internal/mvcc", "state/internal/lease"}, // I9: siblings
		{"state", "watch"},
		{"replica", "state"},
		{"api/internal/v3", "member"},
		{"ctl", "state"},
		{"wal", "replica"},
		{"member", "api"},
		{"peer", "listen"},
		{"internal/recipe/lock", "state"},
		{"member", "internal/recipe/kv"},
		{"internal/connect/view", "internal/recipe/lock"},
		{"internal/connect/coord", "internal/recipe/route"},
		{"internal/recipe/queue", "internal/recipe/worker"},
		{"api", "client"},
		{"client", "state"},
		{"client", "internal/serve/router"},
		{"internal/rules/queueplan", "internal/format/requestid"},
		{"internal/base/pause", "rpc"},
		{"internal/rules/health", "internal/rules/failstop"},
	} {
		if mayImport(pair[0], pair[1]) && forbidden(pair[0], module+"/"+pair[1]) == "" {
			t.Errorf("the rules allow %s to import %s", pair[0], pair[1])
		}
	}
	if !matches("net...", "net/http") || matches("net...", "network") || !matches("state...", "state") {
		t.Error("matches does not implement the patterns")
	}
}
