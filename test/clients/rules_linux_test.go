//go:build process

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/port"
	"github.com/kvorum/kvorum/internal/testenv/program"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A rule is a behavior that each client must have.
type rule struct {
	name  string
	check func(driver)

	except      string // the languages to which it does not apply
	lastRelease bool   // it is also checked against the servers of the last release
}

var rules = []rule{
	{name: "callback styles", check: checkCallbackStyles},
	{name: "false from health", check: checkFalseHealth, lastRelease: true},
	{name: "invalid arguments", check: checkInvalidArguments},
	{name: "a string for a list", check: checkStringForList, except: "java go"},         // it does not compile
	{name: "a missing revision", check: checkMissingRevision, except: "python java go"}, // only JavaScript has undefined
	{name: "a refused folder", check: checkRefusedFolder},
	{name: "reading a folder", check: checkFolderRead, lastRelease: true},
	{name: "a subscription", check: checkSubscription, lastRelease: true},
	{name: "a failed delivery", check: checkFailedDelivery},
	{name: "the wait for a lock", check: checkLockWait, lastRelease: true},
	{name: "a lost place in line", check: checkLostPlace, lastRelease: true},
	{name: "a minimum hold", check: checkMinHold},
	{name: "an election", check: checkElection, lastRelease: true},
	{name: "a check after the release", check: checkReleased, lastRelease: true},
	{name: "a block that outlives its lock", check: checkOutlivedLock, lastRelease: true},
	{name: "numbers and attempts", check: checkAttempts, lastRelease: true},
	{name: "many jobs", check: checkManyJobs, lastRelease: true},
	{name: "an invalid job among many", check: checkInvalidJob},
	{name: "uncertain writes", check: checkUncertainWrites, except: "go"},        // it does not use HTTP
	{name: "a cancelled write", check: checkCancelledWrite, except: "python go"}, // test_aio.py has Python's
	{name: "a lost response to a fenced write", check: checkRepeatedFencedWrite, except: "go"},
	{name: "a swap that is repeated after a restore", check: checkSwapAcrossRestore, except: "go"}, // it sends a position
	{name: "bytes that are not text", check: checkBinary, except: "go"},                            // it delivers only bytes
	{name: "an unknown option", check: checkUnknownOption, except: "go"},                           // it does not compile
	{name: "ignorable arguments", check: checkSignatures, except: "python java go"},                // these languages check them
	{name: "a broken worker", check: checkBrokenWorker},
	{name: "the options of a job", check: checkJobOptions},
	{name: "a lost response to an enqueue", check: checkRepeatedEnqueue, except: "go"}, // test/queues has its protocol
	{name: "canceling a job", check: checkCancelJob},
	{name: "a lost response to a cancellation", check: checkRepeatedCancel, except: "go"}, // test/queues has its protocol
	{name: "permanent failures, delays and reasons", check: checkFailures},
	{name: "the time limit of a job", check: checkTimeout},
	{name: "time to finish at a stop", check: checkFinishWait},
	{name: "time to finish at the end of a program", check: checkFinishAtExit, except: "node go"}, // their exits run no further code
	{name: "compare-and-swap", check: checkCompareAndSwap, lastRelease: true},
	{name: "tags", check: checkTags, lastRelease: true},
	{name: "weight and metadata", check: checkWeightAndMeta, lastRelease: true},
	{name: "the health of an instance", check: checkInstanceHealth},
	{name: "a future as the health of an instance", check: checkAsynchronousHealth, except: "go", lastRelease: true},
	{name: "withdrawing one instance", check: checkWithdrawal, lastRelease: true},
	{name: "resolving by tag", check: checkResolveByTag, lastRelease: true},
	{name: "one instance with two addresses", check: checkTwoAddresses},
	{name: "stack traces", check: checkTraces, except: "go"}, // its errors have none
	{name: "a stale cache", check: checkStaleCache, lastRelease: true},
	{name: "an unwritable cache", check: checkCacheRetry, except: "go"},
	{name: "a long name of the cache", check: checkLongCacheName, except: "go"},
	{name: "a command beside a service", check: checkCommandBesideService, except: "go"}, // each process needs its own name
	{name: "ends without close", check: checkEnds, except: "go"},                         // it has no hook at the end of a program
	{name: "idle and cut off", check: checkIdleAndCutOff},
	{name: "several processes", check: checkSiblings, except: "go"}, // each needs its own name, because they share no server
}

// testRules checks the rules at a proxy. The rules of a language share a driver, and run at the same time.
func testRules(t *testing.T, languages []language) {
	c := cluster.Start(t, cluster.Options{Proxy: true})
	checkRules(t, languages, rules, c.Admin(), c.Proxy.URL)
}

// testRulesAtLastRelease upgrades the libraries before the servers. Package client is covered by the tests of each feature.
func testRulesAtLastRelease(t *testing.T, languages []language) {
	last := program.Build(t, program.Last().Commit)
	c := cluster.Start(t, cluster.Options{LastRelease: 1})
	startProxy := func(flags ...string) cluster.User {
		proxy := cluster.At(t, port.Free(t))
		cluster.Launch(t, exec.Command(last, append([]string{"proxy", "--endpoints=" + c.Members[0].URL, "--listen-addr=" + proxy.Addr()}, flags...)...))
		wait.For(t, "the proxy", func() bool { return proxy.Send("GET queues", "").Status == 200 })
		return proxy
	}
	checkRules(t, languages, slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return !r.lastRelease }), c.Admin(), startProxy().Endpoints[0])
	t.Run("in a namespace", func(t *testing.T) {
		proxy := startProxy("--namespace=team/")
		checkRules(t, languages, []rule{{name: "many jobs", check: checkManyJobs}}, proxy, proxy.Endpoints[0])
	})
}

// rulesAtOnce limits the rules that run at a time in each language. Many of them start a runtime, and a request that gets too
// little of the processors exceeds the libraries' limit of 5 s.
const rulesAtOnce = 8

func checkRules(t *testing.T, languages []language, rules []rule, admin cluster.User, url string) {
	drivers := map[string]driver{}
	for _, l := range languages {
		drivers[l.name] = startDriver(t, l, admin, url, "", t.TempDir())
	}
	// A runtime loads its HTTP client during the first request. So that precedes all rules, and is a call that is retried for 30 s.
	for _, d := range drivers {
		d.want("ok", "entry", d.id)
	}
	concurrently(t, languages, language.String, func(t *testing.T, l language) {
		d, turns := drivers[l.name].in(t), make(chan struct{}, rulesAtOnce)
		d.want("ok", "resolve", d.id)
		own := slices.DeleteFunc(slices.Clone(rules), func(r rule) bool { return strings.Contains(r.except, l.name) })
		concurrently(t, own, func(r rule) string { return r.name }, func(t *testing.T, r rule) {
			turns <- struct{}{}
			defer func() { <-turns }()
			r.check(d.in(t))
		})
		d.want("ok", "close")
	})
}

func checkLockWait(d driver) {
	d.want("ok", "lock", d.id, "10", "0", "plain")
	holder := d.admin.Want("POST locks/"+d.id+"?ttl=1h&wait=1m", "", 200, "").Field("id")
	for _, limit := range []string{"0", "1.5"} {
		began := time.Now()
		d.want("busy", "lock", d.id, "3600", limit, "plain")
		if took := time.Since(began); took < seconds(limit) {
			d.t.Errorf("a wait of %s s has ended after %v", limit, took)
		}
		d.admin.Await("GET locks/"+d.id, `"waiting":0`) // long before the TTL
	}
	unlimited := d.send("lock", d.id, "10", "", "plain")
	d.admin.Await("GET locks/"+d.id, `"waiting":1`)
	d.admin.Want("DELETE locks/"+d.id+"/"+holder, "", 204, "")
	if result := unlimited(); !strings.HasPrefix(result, "ok") {
		d.t.Errorf("got %s", result)
	}
}

func checkAttempts(d driver) {
	d.enqueue("good", 1)
	number := d.enqueue("fail", 2)
	d.send("work", d.id, "10", "plain")
	d.prints(fmt.Sprintf(`(?s)ran %[1]s fail %[2]s 1\n.*ran %[1]s fail %[2]s 2\n`, d.id, number))
	d.admin.Await("GET queues/"+d.id+"/dead", `"worker":"`+d.processName()+`"`)
}

// checkManyJobs lets the driver add jobs that contain their numbers. The first two have the same ID, and the last has some attempts. It
// responds with the statuses of the second and the last.
func checkManyJobs(d driver) {
	if got := d.want("ok", "many", d.id, "503", "1"); got != "duplicate added" {
		d.t.Errorf("the results are %q", got)
	}
	d.admin.Want("GET queues/"+d.id, "", 200, `"total":502,`)
	d.admin.Want("GET queues/"+d.id+"/jobs/502", "", 200, "503")
	if got := d.send("many", d.id+"-invalid", "3", "5000")(); strings.HasPrefix(got, "ok") {
		d.t.Errorf("a job with too many attempts yields %q", got)
	}
}

// checkBrokenWorker lets the driver fail each job, while the test succeeds with others.
func checkBrokenWorker(d driver) {
	const pausing, jobsMax = "pausing between jobs until one succeeds", 8
	var claims []string
	for range jobsMax {
		d.enqueue("good", 1)
		claims = append(claims, d.admin.Want("POST queues/"+d.id+"/take?ttl=1h", "", 200, "").Claim(d.id))
	}
	d.send("work", d.id, "10", "plain")
	for i := 0; d.count(pausing) == 0; i++ {
		if i == jobsMax {
			d.t.Fatalf("the worker has failed %d jobs without a pause", i)
		}
		d.admin.Want("DELETE "+claims[i], "", 204, "")
		d.enqueue("fail", 1)
		d.admin.Await("GET queues/"+d.id, fmt.Sprintf(`"dead":%d,`, i+1))
	}
	ran := "ran " + d.id + " fail"
	began, before := time.Now(), d.count(ran)
	d.enqueue("fail", 1)
	d.prints(ran + " " + d.enqueue("fail", 1) + " ")
	if took := time.Since(began); took < time.Second {
		d.t.Errorf("the worker has failed %d further jobs in %v", d.count(ran)-before, took)
	}
}

func checkCompareAndSwap(d driver) {
	key := "/" + d.id
	requireEntry := func(want string) {
		d.t.Helper()
		if got := d.want("ok", "entry", key); got != want {
			d.t.Errorf("got the entry %q, want %q", got, want)
		}
	}
	requireEntry("none")
	first := d.want("ok", "put", key, "a", "0")
	d.want("conflict", "put", key, "b", "0")
	requireEntry("a " + first)
	second := d.want("ok", "put", key, "b", first)
	d.want("conflict", "put", key, "c", first)
	d.want("conflict", "delete", key, first)
	requireEntry("b " + second)
	if d.name != "go" { // its fence is a comparison like any other
		fence := d.admin.Want("POST locks/"+d.id+"?ttl=1h", "", 200, "").Field("fence")
		d.want("rejected", "put", key, "c", first, fence)
		d.want("rejected", "put", key, "c", second, fence+"0")
		second = d.want("ok", "put", key, "c", second, fence)
	}
	d.want("ok", "delete", key, second)
	requireEntry("none")
}

func checkTags(d driver) {
	d.want("ok", "register", d.id, "a", "127.0.0.1:1", "v2", "zone a")
	d.admin.Await("GET services/"+d.id, `"tags":["v2","zone a"]`)
	d.setValue("good")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain", "canary", "eu")
	d.awaitReport(current)
	d.release("better", "--stages tag=canary,100% --observe 1s").Ends(0, "")
	d.prints("applied " + d.folder() + " better")
}

// checkTraces requires the file of the callback near the message of its failure.
func checkTraces(d driver) {
	d.enqueue("fail", 1)
	d.send("work", d.id, "10", "plain")
	d.setValue("rejected")
	d.send("follow", d.folder(), d.id, "plain", "plain")
	for _, message := range []string{d.id + " failed: .*the job fails", "rejected the configuration: .*the value is rejected"} {
		d.prints(message + `\n(.*\n){0,12}.*[dD]river\.(py|mjs|java)`)
	}
}

// checkCacheRetry obstructs the cache file with a directory. The client must write it later, without a change of the folder.
func checkCacheRetry(d driver) {
	cache := d.cacheFile()
	cluster.Must(d.t, os.Mkdir(cache, 0o700))
	d.setValue("good")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.prints("cannot cache the configuration.*" + d.id)
	cluster.Must(d.t, os.Remove(cache))
	wait.For(d.t, "the cache, and no temporary file", func() bool {
		files, _ := filepath.Glob(filepath.Join(d.dir, "*"+d.id+"*")) // the pattern is valid
		return slices.Equal(files, []string{cache})
	})
}

// checkLongCacheName leaves only four of the 255 bytes of a file name for the suffix of a temporary file.
func checkLongCacheName(d driver) {
	const nameBytes = 251
	folder := d.folder() + strings.Repeat("x", nameBytes-len(d.folder())-1) + "/"
	d.admin.Want("PUT kv?key="+folder+"value", "good", 200, "")
	d.want("ok", "follow", folder, d.id, "plain", "plain")
	wait.For(d.t, "the cache", func() bool {
		_, err := os.Stat(filepath.Join(d.dir, strings.ReplaceAll(folder, "/", "_")))
		return err == nil
	})
}

// checkIdleAndCutOff connects a driver through a relay. While nothing changes, it must renew what it holds without downloading its
// folder again. When the relay ends, it must stop its work before a TTL ends that is shorter than the default.
func checkIdleAndCutOff(d driver) {
	const ttl, folderBytes, idleTime = "5", 100_000, 7 * time.Second // longer than the TTL and than a poll
	addr := port.Free(d.t)
	relay := forward(d.t, addr, strings.TrimPrefix(d.url, "http://"))
	d = d.another("http://" + addr)
	d.setValue("good")
	d.admin.Want("PUT kv?key="+d.folder()+"large", strings.Repeat("x", folderBytes), 200, "")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.awaitReport(current)
	downloaded := relay.received.Load()

	lock := d.id + "-lock"
	d.enqueue("hold", 2)
	d.send("work", d.id, ttl, "plain")
	d.send("lock", lock, ttl, "", "hold")
	d.prints("ran " + d.id + " hold")
	d.prints("holding " + lock)
	d.admin.Want("GET queues/"+d.id+"/claims", "", 200, `"worker":"`+d.processName()+`"`)
	holder := `"owner":"` + regexp.QuoteMeta(d.processName()) + `"`
	if d.name == "go" {
		holder = fmt.Sprintf(`"host":"[^"]+","pid":%d,"command":"%s"`, d.pid(), d.program)
	}
	lease := regexp.MustCompile(`"id":"(\w+)"`).FindStringSubmatch(d.admin.Match("GET locks/"+lock, "", 200, holder).Body)[1]
	d.admin.Exits(0, "granted with TTL("+ttl+"s)", "lease timetolive "+lease)

	time.Sleep(idleTime) // no event marks the absence of a download
	if n := relay.received.Load() - downloaded; n >= folderBytes {
		d.t.Errorf("an idle client has received %d bytes", n)
	}
	d.want("ok", "check", d.id)
	d.want("ok", "check", lock)

	relay.end()
	d.admin.Want("POST locks/"+lock+"?wait=1m", "", 200, "")
	d.want("lost", "check", lock)
	d.admin.Want("POST queues/"+d.id+"/take?wait=1m", "", 200, "hold")
	d.want("lost", "check", d.id)
}

// checkSiblings runs processes with the same machine, instance and cache.
func checkSiblings(d driver) {
	start := func() driver {
		p := d.another(d.url)
		p.want("ok", "register", d.id, "a", "127.0.0.1:1")
		p.want("ok", "follow", d.folder(), d.id, "plain", "plain")
		return p
	}
	d.setValue("first")
	a, b := start(), start()
	d.awaitReport(current)
	d.release("second", "--stages 100% --observe 1s --wait").Ends(0, "")
	for _, p := range []driver{a, b} {
		p.prints("applied " + d.folder() + " second")
	}
	if reports := d.admin.Want("GET machines?prefix="+d.folder(), "", 200, "").Body; strings.Count(reports, `"status"`) != 1 {
		d.t.Errorf("want one machine: %s", reports)
	}
	d.release(fmt.Sprint("rejected-", a.pid()), "--stages 100% --observe 1h").Ends(1, "rolled back.*the value is rejected")
	d.awaitReport(current)

	// An orderly stop neither withdraws the instance nor fails the rollout, but a crash does the latter.
	c := start()
	rollout := d.release("candidate", "--stages 100% --observe 1h")
	for _, p := range []driver{a, b, c} {
		p.prints("applied " + d.folder() + " candidate")
	}
	a.want("ok", "close")
	d.admin.Want("GET services/"+d.id, "", 200, `"status":"passing"`)
	b.child.Kill()
	rollout.Ends(1, "rolled back.*"+regexp.QuoteMeta(b.processName()))

	c.want("ok", "close")
	d.admin.Match("GET services/"+d.id+"?all", "", 200, `"instances":\[\]`)
}
