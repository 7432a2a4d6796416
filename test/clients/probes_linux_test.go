//go:build process

package clients

import (
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// testProbes runs the programs of testdata, each with a folder, service and queue that are named after its language.
//
// With the argument "api", a probe checks the methods and errors of its client. With "serve", it prints what it does:
//
//   - It follows its folder. apply fails while the file "reject" exists, and exits for the value "exit". health fails without a text
//     while the file "sick" exists. If the file "stop-apply" or "stop-health" exists, that callback closes the client, and then fails.
//   - It works on its queue. The job "exit" exits, and "throw" throws something that is not an ordinary exception. "busy" blocks
//     all threads of the language's pool until the FIFO "busy" has a writer.
func testProbes(t *testing.T, languages []language) {
	grants := []string{"readwrite --prefix /probe/", "readwrite --prefix --lock probe-"}
	for _, l := range languages {
		grants = append(grants, "readwrite --service "+l.name+" --queue "+l.name)
		for _, folder := range []string{"/probe/" + l.name + "/config/", "/probe/" + l.name + "/api/"} {
			grants = append(grants, "readwrite --releases "+folder+" --reports "+folder)
		}
	}
	c := cluster.Start(t, cluster.Options{Secure: true, Proxy: true, Grants: grants})
	var running sync.WaitGroup
	defer running.Wait()
	for _, l := range languages {
		running.Go(func() {
			t.Run(l.name, func(t *testing.T) {
				// With a name instead of an address, each new connection needs a lookup.
				p := &probe{language: l, t: t, root: c.Admin().In(t), dir: t.TempDir(), caFile: c.CAFile}
				p.url, p.folder = strings.Replace(c.Proxy.URL, "127.0.0.1", "localhost", 1), "/probe/"+l.name+"/config/"
				p.launch("api").Ends(0, "")

				p.release("first", "").Ends(0, "")
				p.serving = p.launch("serve")
				p.checkHealthAfterEachChange()
				p.checkHealthBeforeRecovery()
				p.stopDuringCallbacks()
				p.occupyThreadPool()
				p.exitInCallbacks()
			})
		})
	}
}

type probe struct {
	language
	t                        *testing.T
	root                     cluster.User
	dir, caFile, url, folder string
	serving                  *cluster.Command
}

func (p *probe) launch(mode string) *cluster.Command {
	return cluster.Launch(p.t, p.command(p.dir, p.probe, mode, p.url, p.caFile))
}

func (p *probe) release(value, flags string) *cluster.Command {
	return release(p.root, p.folder, map[string]string{"value": value}, flags)
}

func (p *probe) create(file string) { cluster.WriteFile(p.t, p.dir, file, "") }
func (p *probe) remove(file string) { cluster.Must(p.t, os.Remove(filepath.Join(p.dir, file))) }
func (p *probe) enqueue(job string) { p.root.Want("POST queues/"+p.name+"?attempts=1", job, 201, "") }

func (p *probe) awaitReport(text string) {
	p.t.Helper()
	p.root.Await("GET machines?prefix="+p.folder, text)
}

func (p *probe) awaitCache(value string) {
	p.t.Helper()
	wait.For(p.t, "the cache to contain "+value, func() bool {
		text, _ := os.ReadFile(filepath.Join(p.dir, "cache")) // it may not exist yet
		return strings.Contains(string(text), value)
	})
}

const current = `"status":"current"`

func (p *probe) checkHealthAfterEachChange() {
	p.awaitReport(current)
	p.awaitCache("first")
	p.create("sick")
	p.release("unstaged", "--wait").Ends(1, p.errorType)
	p.awaitCache("first")
	p.remove("sick")
	p.awaitReport(current)
	p.awaitCache("unstaged")

	// The cache has the current version, so the new process receives no change.
	p.serving.Kill()
	p.create("sick")
	p.serving = p.launch("serve")
	p.awaitReport(p.errorType)
	p.remove("sick")
	p.awaitReport(current)
}

// checkHealthBeforeRecovery lets a second attempt of apply succeed while the program is unhealthy.
func (p *probe) checkHealthBeforeRecovery() {
	p.create("reject")
	p.release("retried", "--wait").Ends(1, "apply has failed")
	p.create("sick")
	p.remove("reject")
	wait.For(p.t, "the report of the health check", func() bool {
		report := p.root.Send("GET machines?prefix="+p.folder, "").Body
		if strings.Contains(report, current) {
			p.t.Fatalf("an unhealthy program has recovered: %s", report)
		}
		return strings.Contains(report, p.errorType)
	})
	p.remove("sick")
	p.awaitReport(current)
}

// stopDuringCallbacks stops the program in order during good rollouts. The stop makes a callback fail, which must neither reject nor
// confirm the release. The program stays away until the rollout has ended, because a busy host may not start it in time anyway.
func (p *probe) stopDuringCallbacks() {
	for _, file := range []string{"stop-apply", "stop-health"} {
		p.create(file)
		rollout := p.release(file, "--stages 100% --observe 1s")
		p.serving.Prints("closing for " + file)
		p.root.Await("GET machines?prefix="+p.folder, `"machines":[]`)
		rollout.Ends(1, "No machine has reported an error")
		p.serving.Kill()
		p.remove(file)
		p.serving = p.launch("serve")
		p.awaitReport(current)
	}
}

// occupyThreadPool keeps the pool busy for longer than the TTL. Polls, heartbeats and renewals must continue.
func (p *probe) occupyThreadPool() {
	fifo := filepath.Join(p.dir, "busy")
	cluster.Must(p.t, syscall.Mkfifo(fifo, 0o600))
	p.enqueue("busy")
	p.serving.Prints("busy for 1 s")
	p.release("second", "--wait").Ends(0, "")
	p.release("third", "--wait").Ends(0, "")
	p.root.Want("PUT services/"+p.name+"/other?addr=127.0.0.1:2&ttl=1h", "", 200, "")
	p.serving.Prints("127.0.0.1:2")
	p.serving.Prints("busy for 12 s")
	p.root.Match("GET services/"+p.name+"?all", "", 200, `("status":"passing".*){2}`)
	p.root.Want("GET machines?prefix="+p.folder, "", 200, current)

	writer, err := os.OpenFile(fifo, os.O_RDWR, 0)
	cluster.Must(p.t, err)
	p.t.Cleanup(func() { writer.Close() })
	p.serving.Prints("done busy")
	p.root.Await("GET queues/"+p.name, `"waiting":0,"claimed":0,"delayed":0,"dead":0`)
}

func (p *probe) exitInCallbacks() {
	endsOrPrints := func(text string) {
		wait.For(p.t, "the end of the process, or "+text, func() bool { return !p.serving.Running() || strings.Contains(p.serving.Output(), text) })
	}
	p.enqueue("throw")
	p.enqueue("next")
	p.serving.Prints("done next")

	p.enqueue("exit")
	p.enqueue("last")
	endsOrPrints("done last")
	if !p.serving.Running() {
		p.serving = p.launch("serve")
	}
	p.serving.Prints("done last")

	p.release("exit", "").Ends(0, "")
	p.serving.Prints("applying exit")
	p.release("final", "").Ends(0, "")
	endsOrPrints("applying final")
}
