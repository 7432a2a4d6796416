package docs

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/system/netaddr"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/process"
)

// An omission names commands by how they begin, and says why no test runs them.
type omission struct{ begin, reason string }

// notRun are the commands that TestCommands_Run does not run. Of kvorum's own
// ones, it checks the subcommand and the flags.
var notRun = []omission{
	{"kvorum server", "checked by config check; other tests start servers in every way"},
	{"kvorum dev", "runs until it is interrupted"},
	{"kvorum witness", "runs until it is interrupted"},
	{"curl -N", "runs until it is interrupted"},
	{"kvorum member add", "a member that does not start stops the others' changes; test/crash adds members"},
	{"kvorum member promote", "needs a member that joins"},
	{"kvorum member remove", "needs several members"},
	{"kvorum cert rotate --join", "needs several members; test/crash rotates a CA with the printed commands"},
	{"kvorum follow", "needs a cluster that follows another one"},
	{"kvorum import", "needs the data of an etcd; internal/server/etcdimport has some"},
	{"kvorum recover", "needs the data of stopped members"},
	{"kvorum restore --", "needs backups of the time or revision in the document"},
	{"curl --cacert", "needs a secured cluster; TestGuides gives curl these arguments"},
	{"kvorum --endpoints http", "needs a second cluster"},
	{"kvorum restore-prefix /config/ --backup", "TestGuides_RestoreOnePrefix runs it"},
	{"kvorum --user shop put /other", "fails, as the document says"},

	{"export", "the test sets these variables itself"},
	{"CGO_ENABLED=0 go", "the test has built the program"},
	{"helm", "needs Kubernetes; make helm tests the chart"},
	{"git", "needs the public repository"},
	{"make", "takes minutes; make packages-reproduce builds the packages twice, and the tools have tests"},
	{"diff dist", "make packages-reproduce builds the packages twice"},
	{"sha256sum", "needs the packages, or the name of a backup"},
	{"zstd", "needs the name of a backup"},
	{"age", "needs the name of a backup"},
	{"sudo", "make packages-test installs the packages"},
	{"apt", "make packages-test installs the packages"},
	{"systemctl", "make packages-test starts the units"},
	{"chown", "needs the user of the packages"},
	{"echo", "changes the configuration of the packages"},
	{"printf", "changes the configuration of the packages"},
	{"docker", "needs containers; make packages-test runs the image"},
	{"skopeo", "needs a registry"},
	{"kubectl", "needs Kubernetes; make kubernetes tests the manifests"},
	{"aws", "needs a bucket of AWS"},
}

// A reader types commands on a machine with a server, whose files are all in one directory.
type reader struct {
	shell     string
	dir, work string
	server    *process.Server
	env       []string          // of the shell: at first that of root on the server's machine
	clientEnv []string          // of a machine on which nothing is configured
	here      *strings.Replacer // from the places and numbers in the documents to those of the test

	enterNetwork []string // precedes each command if the reader has a private network, in which any address is safe
}

// newShell returns a reader who has installed the programs, but has no server yet.
func newShell(t *testing.T, shell string) *reader {
	t.Helper()
	r := &reader{shell: shell, dir: t.TempDir()}
	bin := filepath.Join(r.dir, "bin")
	if err := os.MkdirAll(bin, 0o755); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"kvorum", "etcdctl", "etcdutl"} {
		if err := os.Symlink(process.Binary(t), filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	r.clientEnv = append(os.Environ(), "PATH="+bin+":"+r.dir+":"+os.Getenv("PATH"), "HOME="+r.dir,
		"KVORUM_COMMAND_TIMEOUT=1m", "KVORUM_DIAL_TIMEOUT=1m")
	r.work = r.dir
	return r
}

// newReader returns a reader with a server that has TLS and automatic backups.
func newReader(t *testing.T, shell string) *reader {
	t.Helper()
	r := newShell(t, shell)
	peer := "https://" + port.Free(t) // https: it makes its own certificates
	data := filepath.Join(r.dir, "var/lib/kvorum/m1")
	server := process.Start(t, process.Options{DataDir: data, TLS: true, Flags: []string{
		"--enable-v2=true", "--bcrypt-cost=4", "--backup-to=" + filepath.Join(r.dir, "mnt/backups"),
		"--listen-peer-urls=" + peer, "--initial-advertise-peer-urls=" + peer, "--initial-cluster=m1=" + peer,
	}})
	r.server = server
	r.env = append(slices.Clone(r.clientEnv), "XDG_STATE_HOME="+filepath.Join(r.dir, "var/lib"),
		"KVORUM_ENDPOINTS="+server.ClientURL(), "ETCDCTL_ENDPOINTS="+server.ClientURL(), "KVORUM_BACKUP_TO="+filepath.Join(r.dir, "mnt/backups"),
		"KVORUM_USER=root", "KVORUM_PASSWORD=secret", "ETCDCTL_USER=root", "ETCDCTL_PASSWORD=secret")
	r.here = strings.NewReplacer(
		"localhost:2379", server.ClientAddr, "127.0.0.1:2379", server.ClientAddr,
		"10.0.0.1:2380", port.Free(t), "10.0.0.2:2380", port.Free(t),
		"/var/lib/kvorum/default/tls/", data+"/tls/",
		"--authority-file authority.pem", "--authority-file authority.pem --data-dir restored", // no server starts with that data
		"/mnt/", r.dir+"/mnt/", "/var/lib/", r.dir+"/var/lib/", "/etc/", r.dir+"/etc/", "/usr/local/", r.dir+"/usr/local/",
		"10 minutes ago", "3", "/shop/ --at 2", "/shop/ --at 3", "4711", "2", "sleep 5", "true")
	return r
}

// addExampleData creates the keys, backup and files that the documents take for granted.
func (r *reader) addExampleData(t *testing.T) {
	t.Helper()
	r.write(t, "etc/kvorum.yaml", "name: m1\n")
	r.run(t, "kvorum put /config/colour blue && kvorum put /shop/colour blue && kvorum backup now")
}

// write creates an executable file below the reader's directory.
func (r *reader) write(t *testing.T, name, content string) {
	t.Helper()
	name = filepath.Join(r.dir, name)
	if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
		t.Fatal(err)
	}
	// A concurrent fork would inherit the open file, which then could not be executed.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(name, []byte(content), 0o755); err != nil {
		t.Fatal(err)
	}
}

// run runs a command, which must succeed.
func (r *reader) run(t *testing.T, text string) {
	t.Helper()
	if _, err := r.try(t.Context(), r.env, text); err != nil {
		t.Error(err)
	}
}

// commandTimeout ends a command that hangs. Creating a virtual environment for Python takes 8 s of processor time, and beside the
// builds of other suites a command may get less than a tenth of a processor.
const commandTimeout = 5 * time.Minute

// try runs a command, and returns its standard output. If it asks, the answer is "secret".
func (r *reader) try(ctx context.Context, env []string, text string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	var problems strings.Builder
	cmd := r.command(ctx, env, text)
	cmd.Stdin, cmd.Stderr = strings.NewReader("secret\nsecret\n"), &problems
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s\n%w: %s%s", text, err, out, &problems)
	}
	return string(out), err
}

// start starts a command that runs until the test ends.
func (r *reader) start(t *testing.T, env []string, text string) *launch.Child {
	t.Helper()
	return launch.Start(t, r.command(context.Background(), env, "exec "+text))
}

func (r *reader) command(ctx context.Context, env []string, text string) *exec.Cmd {
	text = showsValues.ReplaceAllString(r.here.Replace(text), "$0--show-values ")
	line := append(slices.Clone(r.enterNetwork), r.shell, "-c", text)
	cmd := exec.CommandContext(ctx, line[0], line[1:]...)
	cmd.Dir, cmd.Env = r.work, env
	address := foreignAddress(text)
	if address != "" && r.enterNetwork == nil {
		cmd.Err = fmt.Errorf("%s does not belong to the test: let reader.here replace it", address) // the command never starts
	}
	return cmd
}

// showsValues matches the commands that show values on a reader's terminal, but not in the pipe of a test.
var showsValues = regexp.MustCompile(`\bkvorum (apply|release rollback) `)

var (
	defaultPort = regexp.MustCompile(`[\w.-]+:(2379|2380)\b`)
	urlHost     = regexp.MustCompile(`\bhttps?://[\w.-]+`)
)

// foreignAddress returns an address in a command that may be that of a real server, or "": one with a default port, or a
// URL whose host is not a loopback address. Other example addresses, such as those of instances, are only stored.
func foreignAddress(command string) string {
	for _, u := range urlHost.FindAllString(command, -1) {
		if !netaddr.OnlyLoopback(u) {
			return u
		}
	}
	return defaultPort.FindString(command)
}

func TestReader_RecognizesForeignAddresses(t *testing.T) {
	for command, want := range map[string]string{
		"curl http://127.0.0.1:23790/api/v1/services/web/n1 -d addr=10.0.0.1:80": "",
		"kvorum --endpoints https://10.0.0.1:443 status":                         "https://10.0.0.1",
		"curl http://localhost:8000 https://example.com/":                        "https://example.com",
		"curl localhost:2379/version":                                            "localhost:2379",
		"kvorum rejoin --join m2:2380":                                           "m2:2380",
	} {
		if got := foreignAddress(command); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}
