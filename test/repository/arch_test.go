package repository

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path"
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

// The folders that the rules below name often.
const (
	api       = "internal/server/api"
	consensus = "internal/server/consensus"
	storage   = "internal/server/storage"
	state     = storage + "/state"
)

// forbiddenImports lists the restrictions beyond the tree's. In a pattern, "x..." means x and the packages below it. Patterns are
// separated by spaces, and those of this module omit its path.
var forbiddenImports = []struct{ packages, imports, reason string }{
	{state + "...", storage + "/watch internal/transport... internal/config", "the state does not depend on transport or settings"},
	{state + "/internal/mvcc", state + "/internal/lease", "I9: package state connects its parts"},
	{state + "...", "net... os... time context math/rand... crypto/rand log... google.golang.org/grpc... go.etcd.io/raft/... github.com/prometheus/...",
		"I2: apply is a function of state and entry, without clocks, randomness, files or network"},
	{storage + "/watch", "go.etcd.io/raft/... google.golang.org/grpc...", "watch distributes events; it does not depend on consensus or network"},
	{consensus + "... " + storage + "... internal/server/memberinfo internal/server/standby", "internal/proxy... internal/frontend... internal/connect... " +
		"internal/feature/keys... internal/feature/lock internal/feature/queue internal/feature/release... internal/feature/route... internal/feature/services...",
		"a member applies commands; of the features, it knows only package queueplan"},
	{consensus + "/peer", "internal/transport/listen " + state + "... " + consensus + "/replica " + consensus + "/raftlog",
		"peer carries messages over the connections that it is given"},
	{consensus + "/replica", state + "... google.golang.org/grpc... github.com/cockroachdb/pebble/v2", "replica orders commands; it does not interpret them"},
	{consensus + "/wal", "go.etcd.io/raft/... " + consensus + "... " + storage + "...", "the log stores bytes, independent of raft and of the state"},
	{consensus + "/leader", "go.etcd.io/raft/... google.golang.org/grpc... " + consensus + "/replica " + consensus + "/raftlog",
		"the tasks of the leader propose commands through a function that member provides"},
	{api + "...", "go.etcd.io/raft/... github.com/cockroachdb/pebble/... " + consensus + "...",
		"api uses the interfaces that member implements, not consensus or storage directly"},
	{api + "/v3 " + api + "/gate", "internal/feature/keys... internal/feature/lock internal/feature/queue internal/feature/release... " +
		"internal/feature/route... internal/feature/services...", "what admission and etcd's API know about the features is in packages keyspace and queueplan"},
	{"internal/server... internal/proxy... internal/frontend... internal/feature/queue internal/feature/services internal/feature/lock " +
		"internal/feature/keys... internal/feature/route... internal/feature/release...",
		"internal/connect/cluster internal/feature/queue/worker internal/feature/services/registrar", "only clients run these"},
	{"internal/cli internal/cli/clientcmd... internal/cli/exit internal/cli/printer internal/cli/rights internal/cli/tty",
		"internal/server... internal/cli/servercmd...", "the client's commands use only the public APIs"},
	{"internal/feature/queue/queueplan internal/monitoring/health... internal/protocol/lineage internal/protocol/pace internal/server/startup " +
		"internal/server/takeover " + consensus + "/successor " + storage + "/failstop",
		"os... net/http... log... google.golang.org/grpc...", "these packages decide; their callers do the I/O"},
	{"internal/feature/queue/queueplan", "internal/connect... internal/transport... internal/feature... internal/protocol/requestid",
		"the state machine runs this package"},
	{"internal/protocol... internal/backup/etcdfile internal/backup/etcdwal internal/feature/release/folder " + storage + "/rowfile",
		"go.etcd.io/etcd/client/... internal/config", "formats encode and decode; they depend on neither a cluster nor settings"},
	{"internal/system...", "go.etcd.io/...", "these libraries know nothing of etcd's API or of Raft"},
}

// Only pebblePackages may import Pebble. vfsPackages may also import its file system.
var (
	pebblePackages = []string{state + "/internal/table", storage + "/rowfile"}
	vfsPackages    = []string{"internal/server", state, consensus + "/member", consensus + "/raftlog", consensus + "/replica", consensus + "/wal"}
)

type pkg struct {
	ImportPath string
	Name       string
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

func (p pkg) isForTests() bool {
	return matches("test...", p.name()) || matches("internal/testenv...", p.name())
}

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
			"-json=ImportPath,Name,Dir,Doc,GoFiles,Imports,Deps,TestGoFiles,XTestGoFiles,TestImports,XTestImports", "./...")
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

// A tree has the number of each folder's line in the tree of ARCHITECTURE.md.
type tree map[string]int

// readTree parses that tree. A line begins with its folders, and two spaces precede the description. An indented folder is below
// the last one that is not indented.
func readTree(t *testing.T) tree {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "ARCHITECTURE.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, block, _ := strings.Cut(string(text), "```text\n")
	block, _, _ = strings.Cut(block, "\n```")
	lines, parent := tree{}, ""
	for number, line := range strings.Split(block, "\n") {
		line, indented := strings.CutPrefix(line, "  ")
		folders, _, _ := strings.Cut(line, "  ")
		for folder := range strings.FieldsSeq(folders) {
			if indented {
				folder = parent + folder
			} else {
				parent = folder
			}
			lines[strings.TrimSuffix(folder, "/")] = number + 1
		}
	}
	return lines
}

// lineOf returns the line of the innermost folder that contains a package, or 0 if the tree has none.
func (lines tree) lineOf(name string) int {
	for ; name != "."; name = path.Dir(name) {
		if line, ok := lines[name]; ok {
			return line
		}
	}
	return 0
}

func (lines tree) allows(importer, imported string) bool {
	return lines.lineOf(importer) <= lines.lineOf(imported)
}

// forbidden returns why forbiddenImports forbids an import, or "".
func forbidden(importer, imported string) string {
	for _, rule := range forbiddenImports {
		if matchesAny(strings.Fields(rule.packages), importer) && matchesAny(strings.Fields(rule.imports), nameOf(imported)) {
			return rule.reason
		}
	}
	return ""
}

func TestImports_PointDownwards(t *testing.T) {
	lines := readTree(t)
	for _, p := range packages(t) {
		if p.isForTests() || matches("examples...", p.name()) {
			continue
		}
		if lines.lineOf(p.name()) == 0 {
			t.Errorf("%s is not in the tree of ARCHITECTURE.md: move it into one of its folders", p.name())
		}
		for _, imported := range p.Imports {
			if matches(module+"...", imported) && !lines.allows(p.name(), nameOf(imported)) {
				t.Errorf("%s imports %s, which is not below it in the tree of ARCHITECTURE.md", p.name(), nameOf(imported))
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
		if p.isForTests() {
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
		if !matches(state+"...", p.name()) {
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
	serving := strings.Fields(api + "... internal/frontend... internal/transport/web internal/transport/listen internal/monitoring/audit")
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
	visit(module+"/"+consensus+"/member", "")
	if !seen[module+"/"+consensus+"/replica"] {
		t.Error("member does not import replica: does it still exist?")
	}
}

// TestClient_LinksNoServer also keeps the parsers of documents out of the programs that use the client.
func TestClient_LinksNoServer(t *testing.T) {
	all := packages(t)
	client := all[slices.IndexFunc(all, func(p pkg) bool { return p.name() == "client" })]
	heavy := strings.Fields("github.com/cockroachdb/... go.etcd.io/raft/... github.com/aws/... github.com/spf13/... " +
		"go.yaml.in/... github.com/pelletier/... golang.org/x/text/encoding/htmlindex " +
		"internal/server... internal/proxy... internal/frontend... internal/backup... internal/config " +
		"internal/transport/rpc internal/transport/web internal/transport/listen internal/feature/release/publisher internal/feature/release/poll")
	for _, linked := range client.Deps {
		if matchesAny(heavy, nameOf(linked)) {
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
	readVariables := []string{module + "/internal/config", module + "/internal/backup/archive", module + "/internal/monitoring/tracing", module + "/client"}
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

func TestPackages_AreInternalUnlessSupported(t *testing.T) {
	for _, p := range packages(t) {
		isImportable := p.Name != "main" && !slices.Contains(strings.Split(p.name(), "/"), "internal")
		hasCode := slices.ContainsFunc(p.GoFiles, func(name string) bool { return name != "doc.go" })
		if isImportable && hasCode && !slices.Contains([]string{"kvorum", "kvorumtest", "client"}, p.name()) {
			t.Errorf("other programs can import %s: move it below internal", p.name())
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
	lines := readTree(t)
	for _, pair := range [][2]string{
		{state + "/internal/mvcc", state + "/internal/lease"}, // I9: siblings
		{state, storage + "/watch"},
		{state, consensus + "/replica"},
		{consensus + "/replica", state},
		{api + "/v3", consensus + "/member"},
		{"internal/cli/clientcmd", state},
		{consensus + "/wal", consensus + "/replica"},
		{consensus + "/member", api},
		{consensus + "/peer", "internal/transport/listen"},
		{"internal/feature/lock", state},
		{consensus + "/member", "internal/feature/keys/txn"},
		{"internal/connect/view", "internal/feature/lock"},
		{"internal/connect/kvstore", "internal/feature/route"},
		{"internal/feature/queue", "internal/feature/queue/worker"},
		{api, "client"},
		{"internal/proxy", api},
		{"internal/feature/queue/queueplan", "internal/protocol/requestid"},
		{"internal/system/pause", "internal/transport/rpc"},
		{"internal/system/pause", "internal/testenv"},
		{"internal/monitoring/health", storage + "/failstop"},
	} {
		if lines.allows(pair[0], pair[1]) && forbidden(pair[0], module+"/"+pair[1]) == "" {
			t.Errorf("the rules allow %s to import %s", pair[0], pair[1])
		}
	}
	if !matches("net...", "net/http") || matches("net...", "network") || !matches("state...", "state") {
		t.Error("matches does not implement the patterns")
	}
}
