//go:build process

package promises

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/test/compat/process"
	"github.com/kvorum/kvorum/test/port"
	"github.com/kvorum/kvorum/test/wait"
)

// The scenarios that the references record.
const (
	recordedSeed      = 5
	recordedScenarios = 360
)

// outputSuffix follows a scenario in the lines for its output, which only a successful command has.
const outputSuffix = ", output"

// probeGenerated runs the scenarios that a subject has the commands for. Each has one line with its exit code and its
// effect on keys and files, so that an additional key or file is a difference too, and lines for its output.
func probeGenerated(t *testing.T, s subject) (lines []string) {
	needShell(t)
	if out, err := exec.Command("script", "-qec", "sudo -nE true", os.DevNull).CombinedOutput(); err != nil {
		t.Fatalf("the scenarios need script, and sudo without a password: %v\n%s", err, out)
	}
	b := newBench(t, s)
	b.replacement = newBench(t, s)
	var scenarios []scenario
	for n := range recordedScenarios {
		scenarios = append(scenarios, generate(recordedSeed, n))
	}
	for _, sc := range append(scenarios, inOtherSurroundings(recordedSeed)...) {
		if s.version == "" || position(sc.since) <= position(s.version) {
			lines = append(lines, b.run(t, sc)...)
		}
	}
	return lines
}

// A bench runs scenarios on one server, which it empties in between.
type bench struct {
	server *process.Server
	client *clientv3.Client
	lease  clientv3.LeaseID
	bin    string // a directory with the program
	down   string // an address without a server

	replacement *bench // has the store that replaces this one
}

func newBench(t *testing.T, s subject) *bench {
	b := &bench{bin: t.TempDir(), down: port.Free(t)}
	must(t, os.Symlink(s.program, filepath.Join(b.bin, "kvorum")))
	b.server = process.Start(t, process.Options{Binary: s.program, Flags: []string{"--enable-v2=true", "--unsafe-no-fsync"}})
	var err error
	b.client, err = clientv3.New(clientv3.Config{Endpoints: []string{b.server.ClientAddr}, Logger: zap.NewNop()})
	must(t, err)
	t.Cleanup(func() { b.client.Close() })
	lease, err := b.client.Grant(t.Context(), 100_000)
	must(t, err)
	b.lease = lease.ID
	wait.For(t, "the newest format, which noMarkers requires", func() bool {
		return respond(t, http.MethodPut, b.server.ClientURL()+"/v2/keys/ready?value=1&noMarkers=true") < 300
	})
	return b
}

// fill replaces all keys, and returns the revisions before and after it has written the new ones.
func (b *bench) fill(t *testing.T, store []storedKey) (empty, filled int64) {
	deleted, err := b.client.Delete(t.Context(), "\x00", clientv3.WithFromKey())
	must(t, err)
	var puts []clientv3.Op // after the v2 writes, whose markers depend on the version if the directory has v3 keys
	for _, k := range store {
		path := (&url.URL{Path: k.key}).EscapedPath()
		switch k.kind {
		case plainKey:
			puts = append(puts, clientv3.OpPut(k.key, k.value))
		case leasedKey:
			puts = append(puts, clientv3.OpPut(k.key, k.value, clientv3.WithLease(b.lease)))
		case ttlKey:
			request(t, b.server, http.MethodPut, path, "ttl=100000&value="+url.QueryEscape(k.value))
		case emptyDir:
			request(t, b.server, http.MethodPut, path, "dir=true")
		}
	}
	written, err := b.client.Txn(t.Context()).Then(puts...).Commit()
	must(t, err)
	return deleted.Header.Revision, written.Header.Revision
}

// keys describes each key of the store.
func (b *bench) keys(t *testing.T) lineSet {
	type node struct {
		Key, Expiration string
		Nodes           []node
	}
	var tree struct{ Node node }
	must(t, json.Unmarshal([]byte(request(t, b.server, http.MethodGet, "/?recursive=true", "")), &tree))
	expires := map[string]bool{}
	for nodes := tree.Node.Nodes; len(nodes) > 0; nodes = append(nodes[1:], nodes[0].Nodes...) {
		expires[nodes[0].Key] = nodes[0].Expiration != ""
	}

	all, err := b.client.Get(t.Context(), "\x00", clientv3.WithFromKey())
	must(t, err)
	keys := lineSet{}
	for _, kv := range all.Kvs {
		k := storedKey{key: string(kv.Key), value: string(kv.Value)}
		if kv.Lease != 0 {
			k.kind = leasedKey
		} else if expires[k.key] {
			k.kind = ttlKey
		}
		keys[k.String()] = true
	}
	return keys
}

func (b *bench) run(t *testing.T, s scenario) []string {
	root := t.TempDir()
	work := filepath.Join(root, "work")
	for _, dir := range []string{work, root + "/in"} {
		must(t, os.Mkdir(dir, 0o700))
	}
	for name, text := range s.inputs {
		must(t, os.WriteFile(filepath.Join(root, "in", name), []byte(text), 0o600))
	}
	empty, filled := b.fill(t, s.store)
	revisions := []string{fmt.Sprint("EMPTY=", empty), fmt.Sprint("FILLED=", filled)}
	if s.surroundings == replacedStore || s.surroundings == duringOutage {
		first := s
		first.surroundings = ordinary
		b.execute(t, first, root, revisions)
	}
	if s.surroundings == replacedStore {
		b = b.replacement
		b.fill(t, nil)
	}
	keysBefore, filesBefore := b.keys(t), files(t, root)
	out, code := b.execute(t, s, root, revisions)

	result := fmt.Sprintf("exit code %d, keys [%s], files [%s]", code, changes(keysBefore, b.keys(t)), changes(filesBefore, files(t, root)))
	lines := []string{s.String() + arrow + result}
	if code == 0 && s.surroundings == ordinary {
		for _, output := range outputOf(s, strings.ReplaceAll(out, root, "")) {
			lines = append(lines, s.String()+outputSuffix+arrow+output)
		}
	}
	return lines
}

// execute runs the command of a scenario with additional variables, and returns its output and exit code.
func (b *bench) execute(t *testing.T, s scenario, root string, variables []string) (string, int) {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", s.surroundings.script())
	cmd.Dir, cmd.WaitDelay = filepath.Join(root, "work"), time.Minute
	cmd.Env = append([]string{
		"PATH=" + b.bin + ":" + os.Getenv("PATH"), "HOME=" + root, "XDG_STATE_HOME=" + root + "/state", "TZ=UTC", "LC_ALL=C",
		"ETCDCTL_ENDPOINTS=" + b.server.ClientAddr, "ETCDCTL_COMMAND_TIMEOUT=60s", "ETCDCTL_DIAL_TIMEOUT=60s",
		"V2=" + b.server.ClientURL() + "/v2/keys", "DOWN=" + b.down, "COMMAND=" + s.command,
	}, variables...)
	out := new(screen)
	if s.surroundings == onTerminal || s.surroundings == underSudo {
		keyboard, err := cmd.StdinPipe()
		must(t, err)
		out.keyboard = keyboard
	}
	cmd.Stdout = out
	err := cmd.Run()
	code := cmd.ProcessState.ExitCode()
	if code < 0 {
		t.Fatalf("%v: %v", s, err)
	}
	return out.text, code
}

func changes(before, after lineSet) string {
	var all []string
	for _, gone := range before.without(after) {
		all = append(all, "-"+gone)
	}
	for _, added := range after.without(before) {
		all = append(all, "+"+added)
	}
	return strings.Join(all, " ")
}

// files describes everything below a directory. Of backups, data directories and kvorum's own records, it has only
// the name.
func files(t *testing.T, root string) lineSet {
	found := lineSet{}
	must(t, filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		name := strings.TrimPrefix(path, root+"/")
		_, noIdentity := os.Stat(filepath.Join(path, "identity.json"))
		switch {
		case e.Type() == fs.ModeSymlink:
			found[name+" (link)"] = true
		case noIdentity == nil:
			found[name+" (data directory)"] = true
			return filepath.SkipDir
		case e.IsDir():
		case strings.Contains(e.Name(), ".db") || strings.HasPrefix(e.Name(), ".kvorum"):
			found[varying.ReplaceAllString(name, "#")] = true
		default:
			text, err := os.ReadFile(path)
			found[assigned.ReplaceAllString(name, "$1#")+"="+dataOf(string(text))] = true
			return err
		}
		return nil
	}))
	return found
}

var (
	comment  = regexp.MustCompile(`(?m)^#.*\n`)
	assigned = regexp.MustCompile(`(revision"?: |lease"?: |(?i:job[/_]))"?[0-9a-fA-F]+"?`) // numbers that the server chooses
	holder   = regexp.MustCompile(`(?m)^.*\bpid\b.*$`)                                     // of a lock
	aside    = regexp.MustCompile(`(?m)(, | \().*$`)                                       // has times, if they are known yet
)

// dataOf quotes a text without what programs ignore, or what differs between runs.
func dataOf(text string) string {
	text = holder.ReplaceAllString(comment.ReplaceAllString(text, ""), "#")
	return strconv.Quote(assigned.ReplaceAllString(text, "$1#"))
}

// outputOf returns data as a whole. A report may gain lines.
func outputOf(s scenario, text string) []string {
	if s.isData {
		return []string{dataOf(text)}
	}
	lines := shapeOf(aside.ReplaceAllString(text, ""))
	return slices.DeleteFunc(lines, func(line string) bool {
		return strings.ContainsAny(line[len("prints "):][:1], "+-@(\\") // a difference repeats what the keys show
	})
}
