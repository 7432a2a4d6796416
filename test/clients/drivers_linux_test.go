//go:build process

package clients

import (
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A driver is a program that makes the calls of one client, so that each rule is written once for all languages.
//
// It reads lines with a serial number, a command and its arguments, which are escaped as in a URL. It runs them concurrently, and
// prints "#SERIAL KIND TEXT" for each. KIND is ok, or classifies the error: invalid, rejected, busy, conflict, lost, closed or other.
//
//	follow FOLDER MACHINE APPLY HEALTH TAG...  prints "applied FOLDER VALUE" for the key "value"
//	folder FOLDER                              returns the sorted words KEY=VALUE, with binary values in hexadecimal
//	subscribe FOLDER APPLY                     prints "received FOLDER VALUE", or "none"; apply fails once for the value "once"
//	register SERVICE ID ADDRESS TAG...         register-string passes one string instead of a list
//	instance SERVICE ID ADDRESS WEIGHT STYLE [KEY VALUE]...  registers with metadata, and with a health check unless STYLE is none
//	health SERVICE STATE                       sets the result of that check: good, false, throw, or hang until the next state
//	withdraw SERVICE ID                        closes the result of instance
//	resolve SERVICE TAG...                     returns the addresses, separated by spaces
//	work QUEUE TTL STYLE [TIMEOUT FINISH_WAIT] prints "ran QUEUE JOB NUMBER ATTEMPT"; the job "fail" throws, and "hold" never ends.
//	                                           "permanent" and "later" throw these failures, with causes. "wait" runs until finish,
//	                                           and then calls lock; if it must stop before, it throws a permanent failure
//	job QUEUE DELAY ATTEMPTS ID                enqueues a job with these options
//	cancel-job QUEUE NUMBER                    returns true or false; in Python and Node, NUMBER is JSON
//	lock NAME TTL WAIT STYLE                   writes /NAME with the fence; the style "hold" prints "holding NAME", and runs until finish
//	campaign NAME TTL WAIT VALUE               is like a lock with the style "hold"
//	leader NAME                                returns its value, or "none"
//	once NAME MINHOLD JOB                      tries a lock once, and prints "ran NAME"; the job "fail" throws
//	finish NAME                                ends the block of a lock with the style "hold"
//	check NAME                                 calls the check of a lock, or of a queue's last job
//	entry KEY, put KEY VALUE REVISION [FENCE], delete KEY REVISION
//	get KEY, call METHOD PATH KEY              read the value or response as text
//	cancellable KEY, cancel                    in Node and Java, start a put, and cancel it
//	enqueue QUEUE [OPTION]                     gives the option the value 1
//	invoke METHOD ARGUMENTS                    in Node, calls a method with the arguments in a JSON array
//	end HOW                                    ends the program without close: "return", "throw", or an exit with a status
//	close                                      in Java, it fails if a thread remains
//
// APPLY, HEALTH and STYLE are the style of a callback; see callbackStyles. apply throws for the value "rejected". health returns false
// for "sick", and 0 for "zero". With the suffix -PID, the first two concern only that process. They also concern any VALUE while
// the file rejected-VALUE or sick-VALUE exists.
type driver struct {
	language
	*driverProcess
	t     *testing.T
	admin cluster.User
	id    string // a valid name of a service, queue or lock, which no other test uses
}

type driverProcess struct {
	url, dir string
	child    *cluster.Command
	input    io.Writer
	serial   atomic.Int64
}

var lastID atomic.Int64

func startDriver(t *testing.T, l language, admin cluster.User, url, user, dir string) driver {
	cmd := l.command(dir, l.driver, url, user)
	input, err := cmd.StdinPipe()
	cluster.Must(t, err)
	p := &driverProcess{url: url, dir: dir, input: input, child: cluster.Launch(t, cmd)}
	return driver{language: l, driverProcess: p, admin: admin}.in(t)
}

// in returns the driver for a subtest, with a new ID.
func (d driver) in(t *testing.T) driver {
	d.t, d.admin, d.id = t, d.admin.In(t), fmt.Sprintf("%s-%03d", d.name, lastID.Add(1))
	return d
}

// another starts a further process for the same test, in the same directory.
func (d driver) another(url string) driver {
	other := startDriver(d.t, d.language, d.admin, url, "", d.dir)
	other.id = d.id
	return other
}

// concurrently runs subtests at the same time. t.Parallel would limit them to the number of processors.
func concurrently[T any](t *testing.T, cases []T, name func(T) string, test func(*testing.T, T)) {
	var running sync.WaitGroup
	defer running.Wait()
	for _, c := range cases {
		running.Go(func() { t.Run(name(c), func(t *testing.T) { test(t, c) }) })
	}
}

// send starts a command, and returns a function that waits for its kind and text.
func (d driver) send(words ...string) (result func() string) {
	serial := d.serial.Add(1)
	line := fmt.Sprint(serial)
	for _, word := range words {
		line += " " + strings.ReplaceAll(url.QueryEscape(word), "+", "%20")
	}
	_, err := io.WriteString(d.input, line+"\n")
	cluster.Must(d.t, err)
	return func() (text string) {
		d.t.Helper()
		d.await(fmt.Sprintf("the result of %.200q", words), func(output string) (isWhole bool) {
			_, text, _ = strings.Cut(output, fmt.Sprintf("#%d ", serial))
			text, _, isWhole = strings.Cut(text, "\n")
			return isWhole
		})
		return text
	}
}

// want runs a command, requires a kind of result, and returns its text.
func (d driver) want(kind string, words ...string) string {
	d.t.Helper()
	got, text, _ := strings.Cut(d.send(words...)(), " ")
	if got != kind {
		d.t.Fatalf("%.200q: got %s %s, want %s", words, got, text, kind)
	}
	return text
}

// await evaluates a condition only after the output has grown, because many tests wait at a time.
func (d driver) await(what string, holds func(output string) bool) {
	d.t.Helper()
	seen := -1
	wait.For(d.t, what, func() bool {
		isRunning, output := d.child.Running(), d.child.Output()
		hasGrown := len(output) > seen
		seen = len(output)
		if hasGrown && holds(output) {
			return true
		}
		if !isRunning {
			d.t.Fatalf("the driver has ended before %s", what)
		}
		return false
	})
}

// prints waits until the output matches a regular expression.
func (d driver) prints(pattern string) {
	d.t.Helper()
	d.printsAfter(0, pattern)
}

func (d driver) printsAfter(offset int, pattern string) {
	d.t.Helper()
	expression := regexp.MustCompile(pattern)
	d.await("the output "+pattern, func(output string) bool { return expression.MatchString(output[offset:]) })
}

func (d driver) count(text string) int { return strings.Count(d.child.Output(), text) }
func (d driver) pid() int              { return d.child.Child.Process.Pid }
func (d driver) folder() string        { return "/" + d.id + "/" }

// cacheFile returns the cache that the command follow uses for the driver's folder.
func (d driver) cacheFile() string {
	return filepath.Join(d.dir, strings.ReplaceAll(d.folder(), "/", "_"))
}

// processName returns the name under which operators must see the driver.
func (d driver) processName() string {
	host, err := os.Hostname()
	cluster.Must(d.t, err)
	return fmt.Sprintf("%s on %s (PID %d)", d.program, host, d.pid())
}

func (d driver) setValue(value string) {
	d.t.Helper()
	d.admin.Want("PUT kv?key="+d.folder()+"value", value, 200, "")
}

func (d driver) release(value, flags string) *cluster.Command {
	return release(d.admin, d.folder(), map[string]string{"value": value}, flags)
}

func (d driver) awaitReport(pattern string) {
	d.t.Helper()
	d.admin.AwaitMatch("GET machines?prefix="+d.folder(), pattern)
}

// enqueue adds a job, and returns its number.
func (d driver) enqueue(job string, attempts int) string {
	d.t.Helper()
	return d.admin.Want(fmt.Sprintf("POST queues/%s?attempts=%d", d.id, attempts), job, 201, "").Field("id")
}
