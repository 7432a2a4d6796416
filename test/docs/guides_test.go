//go:build process

package docs

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/launch"
	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

// guides are the pages whose commands all run, on kvorum dev and with TLS and users.
var guides = []string{
	"guides/languages.md", "guides/go.md", "guides/services.md", "guides/configuration.md", "guides/locks.md",
	"guides/queues.md", "guides/proxy.md", "guides/consul.md", "reference/retries.md",
}

const (
	devCommand    = "kvorum dev &"
	securityTitle = "Add security"
)

// TestGuides follows each guide twice, and compares what its commands print. The first reader runs kvorum dev, and the
// commands as printed. The second has a secured cluster, and first creates the guide's users, whose grants must suffice.
func TestGuides(t *testing.T) {
	testenv.Full(t)
	for _, program := range []string{"curl", "dig", "nginx", "python3", "node", "npm", "javac"} {
		if _, err := exec.LookPath(program); err != nil {
			testenv.Missing(t, "%s is not installed", program)
		}
	}
	for _, name := range guides {
		t.Run(filepath.Base(name), func(t *testing.T) {
			t.Parallel()
			text := read(t, "../../docs/"+name)
			security, rest := cutSecurity(t, name, text)
			ran := []string{devCommand}
			followOn := func(newReader func(*testing.T) *reader, text string) func(*testing.T) {
				return func(t *testing.T) {
					r := newReader(t)
					if strings.Contains(text, "nginx -s reload") {
						r.startNginx(t)
					}
					ran = append(ran, r.follow(t, stepsOnDev(text))...)
				}
			}
			t.Run("dev", followOn(newDevReader, rest))
			t.Run("secured", followOn(newSecuredClient, security+rest))
			if t.Failed() {
				return
			}
			for _, command := range missed(text, ran) {
				t.Errorf("no test runs %q: move it to an sh block", command)
			}
		})
	}
}

// stepsOnDev returns the steps of a document for a reader who already has a server.
func stepsOnDev(text string) []step {
	return slices.DeleteFunc(steps(text), func(s step) bool { return s.command == devCommand })
}

// cutSecurity returns the steps that create the users of a guide, and the guide without them. Most guides leave that to the
// guide for teams, and have their users in testdata/grants.md.
func cutSecurity(t *testing.T, name, text string) (security, rest string) {
	t.Helper()
	if strings.Contains(text, "\n## "+securityTitle+"\n") {
		return cutSection(t, text, securityTitle)
	}
	security, _ = cutSection(t, read(t, "testdata/grants.md"), name)
	return security, text
}

func TestGuides_BeginOnDev(t *testing.T) {
	for _, name := range guides {
		first := commands(read(t, "../../docs/"+name))[0]
		if first != devCommand {
			t.Errorf("%s begins with %q", name, first)
		}
	}
}

// newDevReader returns a reader who has started kvorum dev, and has set none of kvorum's variables. The reader has a private
// network, so commands run with their printed and default addresses.
func newDevReader(t *testing.T) *reader {
	t.Helper()
	r := newShell(t, "bash")
	r.enterNetwork = privateNetwork(t)
	r.clientEnv = slices.DeleteFunc(append(r.clientEnv, "TMPDIR="+r.dir), func(variable string) bool {
		return strings.HasPrefix(variable, "KVORUM_") || strings.HasPrefix(variable, "ETCD")
	})
	r.env = r.clientEnv
	r.here = r.guidePlaces(t)
	r.start(t, r.env, strings.TrimSuffix(devCommand, " &"))
	r.expect(t, r.env, step{command: "kvorum status", prints: "healthy"}, true)
	return r
}

// privateNetwork creates a network namespace with only a loopback interface. It returns the beginning of a command line that
// runs a program there.
func privateNetwork(t *testing.T) []string {
	t.Helper()
	create, enter := []string{"--net"}, []string{"nsenter", "--net"}
	if os.Geteuid() != 0 {
		create = append(create, "--map-current-user", "--keep-caps")
		enter = append(enter, "--user", "--preserve-credentials")
	}
	unshare := func(script string) *exec.Cmd {
		return exec.Command("unshare", append(slices.Clone(create), "sh", "-c", "ip link set lo up && "+script)...)
	}
	out, err := unshare("true").CombinedOutput()
	if err != nil {
		testenv.Missing(t, "cannot create a network namespace: %v: %s", err, out)
	}

	holder := unshare("touch ready && exec sleep infinity")
	holder.Dir = t.TempDir()
	child := launch.Start(t, holder)
	wait.For(t, "the network namespace", func() bool {
		_, err := os.Stat(filepath.Join(holder.Dir, "ready"))
		return err == nil
	})
	return append(enter, fmt.Sprint("--target=", child.Process.Pid))
}

// newSecuredReader returns a reader whose server requires a user. Its working directory contains ca.crt.
func newSecuredReader(t *testing.T) *reader {
	t.Helper()
	r := newReader(t, "bash")
	r.run(t, "kvorum user add root && kvorum auth enable && cp /var/lib/kvorum/m1/tls/ca.crt .")
	number := func() string { return strings.TrimPrefix(port.Free(t), "127.0.0.1:") }
	member, balancer, dns := r.server.ClientAddr, port.Free(t), number()
	r.here = r.guidePlaces(t, "localhost:2379", "https://"+member,
		"10.0.0.1:2379", member, "10.0.0.2:2379", member, "10.0.0.3:2379", member, "127.0.0.1:23790", port.Free(t),
		"localhost:8080", balancer, "8080", balancer, "8000", number(), "8001", number(), "8002", number(), "8003", number(),
		"127.0.0.1:8053", "127.0.0.2:"+dns, "8053 @127.0.0.1", dns+" @127.0.0.2", // port.Free holds the UDP port of 127.0.0.1
		"-m http.server", "-m http.server --bind 127.0.0.1", ":PASSWORD", ":secret")
	return r
}

// newSecuredClient is newSecuredReader for a reader who gives curl the CA and the user, as the guides say.
func newSecuredClient(t *testing.T) *reader {
	t.Helper()
	r := newSecuredReader(t)
	program, err := exec.LookPath("curl")
	if err != nil {
		t.Fatal(err)
	}
	r.write(t, "bin/curl", fmt.Sprintf("#!/bin/sh\nexec %s --cacert ca.crt -u \"$KVORUM_USER\" \"$@\"\n", program))
	return r
}

// guidePlaces maps the paths of the guides to those of the test and shortens their one long wait, after some other pairs.
func (r *reader) guidePlaces(t *testing.T, pairs ...string) *strings.Replacer {
	t.Helper()
	r.write(t, "usr/local/bin/report", "#!/bin/sh\n") // stands for the reader's own program
	r.write(t, ".curlrc", "no-progress-meter\n")      // as on a terminal
	examples, err := filepath.Abs("../../examples")
	if err != nil {
		t.Fatal(err)
	}
	return strings.NewReplacer(append(pairs, "~/kvorum/examples", strconv.Quote(examples),
		"/etc/", r.dir+"/etc/", "/usr/local/", r.dir+"/usr/local/", "--min-hold 1m", "--min-hold 1s")...)
}

// runGo runs a command of the Go tool with the caller's caches, and without a time limit. This source is the checkout.
func (r *reader) runGo(t *testing.T, command string) {
	t.Helper()
	source, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "go", strings.Fields(command)[1:]...)
	for i, argument := range cmd.Args {
		cmd.Args[i] = strings.NewReplacer("$HOME/kvorum", source, "$PWD", r.work).Replace(argument)
	}
	cmd.Dir, cmd.Env = r.work, testenv.CallerEnviron()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s\n%v: %s", command, err, out)
	}
}

// startNginx starts an nginx that includes the reader's /etc/nginx/conf.d, and that the command nginx refers to.
func (r *reader) startNginx(t *testing.T) {
	t.Helper()
	program, err := exec.LookPath("nginx")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(r.dir, "etc/nginx")
	r.write(t, "bin/nginx", fmt.Sprintf("#!/bin/sh\nexec %s -e stderr -p %s -c nginx.conf \"$@\"\n", program, dir))
	r.write(t, "etc/nginx/conf.d/empty.conf", "")
	r.write(t, "etc/nginx/nginx.conf", `daemon off; pid pid; events {}
		http {
			access_log off; include conf.d/*.conf;
			client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; scgi_temp_path tmp; uwsgi_temp_path tmp;
		}`)
	t.Cleanup(r.start(t, r.env, "nginx").Stop) // SIGKILL would leave its workers
	wait.For(t, "nginx to start", func() bool {
		pid, _ := os.ReadFile(filepath.Join(dir, "pid"))
		return len(pid) > 0
	})
}

// follow performs the steps of a guide, and returns the commands that it has run.
//
// All hosts share one directory, but each has its own variables. m1 is root on the server's machine, and the others
// start with the variables of the host without a name. A command that ends in & must keep running. An inline command
// runs on m1, unless it is the beginning of a command in a block.
//
// A reader pauses between blocks, so a block with one command is repeated until the commands in the background have had
// their effect. There is no pause within a block, so one with several commands must work at once.
func (r *reader) follow(t *testing.T, all []step) (ran []string) {
	t.Helper()
	envs := map[string][]string{"m1": r.env, "": r.clientEnv}
	var background []*launch.Child
	blocks, err := pasted(all)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range blocks {
		if s.inline {
			s.host = "m1"
		}
		if envs[s.host] == nil {
			envs[s.host] = envs[""]
		}
		switch env := envs[s.host]; {
		case s.file != "":
			r.write(t, s.file, r.here.Replace(s.content))
			continue
		case s.inline && slices.ContainsFunc(all, func(o step) bool { return !o.inline && strings.HasPrefix(o.command, s.command+" ") }):
			continue
		case strings.HasSuffix(s.command, " &"):
			background = append(background, r.start(t, env, strings.TrimSuffix(s.command, " &")))
		case strings.HasPrefix(s.command, "go "):
			r.runGo(t, s.command)
		case strings.HasPrefix(s.command, "export "):
			out, err := r.try(t.Context(), env, s.command+" && env -0")
			if err != nil {
				t.Fatal(err)
			}
			envs[s.host] = strings.Split(strings.TrimSuffix(out, "\x00"), "\x00")
		default:
			r.expect(t, env, s, len(background) > 0 && s.prints != "" && !strings.Contains(s.command, "\n"))
		}
		ran = append(ran, s.command)
	}
	for _, child := range background {
		if !child.Running() {
			t.Errorf("%q has ended", child.Args)
		}
	}
	return ran
}

// expect runs a command, whose standard output and error must contain the documented output. With retry, it repeats the
// command until they do. If that output has a line that begins with "Error:", the command runs once, and must fail unless
// it handles the failure with ||.
func (r *reader) expect(t *testing.T, env []string, s step, retry bool) {
	t.Helper()
	want := outputPattern(r.here.Replace(s.prints))
	fails := strings.Contains("\n"+s.prints, "\nError:") && !strings.Contains(s.command, " || ")
	retries, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		out, err := r.try(t.Context(), env, "exec 2>&1; "+s.command)
		if fails == (err != nil) && (s.prints == "" || want.MatchString(oneLine(out))) {
			return
		}
		if fails || !retry || retries.Err() != nil {
			t.Fatalf("%s\nerror: %v\nprinted:\n%s\ndocumented:\n%s", s.command, err, out, s.prints)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

var mentionedCommand = regexp.MustCompile(`\b(kvorum|curl) .*`)

// missed returns the commands that occur in any block or quotation of a document, but in no command that has run. It ignores
// the commands that others print.
func missed(text string, ran []string) (all []string) {
	for _, m := range blockOrSpan.FindAllStringSubmatch(text, -1) {
		if m[1] == "text" {
			continue
		}
		lines := comment.ReplaceAllString(strings.ReplaceAll(m[2], "\\\n", " "), "") + oneLine(m[3])
		for _, command := range mentionedCommand.FindAllString(lines, -1) {
			command = oneLine(command)
			if !slices.ContainsFunc(ran, func(c string) bool { return strings.Contains(oneLine(c), command) }) {
				all = append(all, command)
			}
		}
	}
	return all
}

func TestGuides_ReportCommandsThatDoNotRun(t *testing.T) {
	text := "Use `kvorum put` or `sudo kvorum\nlock a`.\n\n```console\n$ kvorum put a b  # c\n```\n\n```ini\nExecStart=curl x\n```\n"
	got, want := missed(text, []string{"kvorum put a b"}), []string{"kvorum lock a", "curl x"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestReadme_StopsABadChange follows the whole README, and compares what its commands print.
func TestReadme_StopsABadChange(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	r := newDevReader(t)
	r.follow(t, slices.DeleteFunc(stepsOnDev(read(t, "../../README.md")), func(s step) bool {
		return s.inline || strings.HasPrefix(s.command, "CGO_ENABLED=0 go build")
	}))
	r.run(t, `test "$(cat web1/pool)" = 10 && test "$(cat web2/pool)" = 10`)
}
