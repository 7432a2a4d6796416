//go:build process

package clients

import (
	"fmt"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

const returnedFalse = "the health check returned false"

// An outcome is what a client makes of a callback. No outcome acknowledges or confirms work that has not run.
type outcome int

const (
	inexpressible outcome = iota // the language has no such callback
	works                        // the client waits for its result
	refused                      // the call fails
	fails                        // each use of the callback is a failure that names the cause
)

const cause = "generator|asynchronous" // in the text of the outcome fails

type outcomes map[string]outcome // by language

// A style is a way in which programs write a callback. All but the first do their work later, if at all.
type style struct {
	name     string
	outcomes outcomes
}

var callbackStyles = []style{
	{"plain", outcomes{"python": works, "node": works, "java": works, "go": works}},
	{"async", outcomes{"python": refused, "node": works}},
	{"unawaited", outcomes{"python": fails, "node": works}}, // an ordinary function that calls an asynchronous one
	{"future", outcomes{"python": works, "node": works, "java": works}},
	{"generator", outcomes{"python": refused, "node": refused}},
	{"async-generator", outcomes{"python": refused, "node": refused}},
	{"returns-generator", outcomes{"python": fails, "node": fails}},
	{"null", outcomes{"python": refused, "node": refused, "java": refused}}, // the function was called, not passed
}

// checkCallbackStyles passes each style as each callback.
func checkCallbackStyles(d driver) {
	for _, s := range callbackStyles {
		want := s.outcomes[d.name]
		if want == inexpressible {
			continue
		}
		checks := map[string]func(driver, string, outcome){"handler": checkHandler, "apply": checkApply, "health": checkHealth}
		checks["subscriber"] = checkSubscriberStyle
		if d.name == "node" || d.name == "java" { // the others hold a lock without a callback
			checks["action"] = checkAction
		}
		for callback, check := range checks {
			d.t.Run(s.name+" "+callback, func(t *testing.T) { check(d.in(t), s.name, want) })
		}
	}
	if d.name == "java" {
		d.t.Run("method reference health", func(t *testing.T) { checkHealth(d.in(t), "reference", works) })
		for _, style := range []string{"future-default", "awaiting"} {
			d.t.Run(style+" action", func(t *testing.T) { checkAction(d.in(t), style, works) })
		}
		for _, style := range []string{"future-work", "future-ttl", "future-bytes", "future-bytes-ttl"} { // each overload
			d.t.Run(style+" handler", func(t *testing.T) { checkHandler(d.in(t), style, works) })
		}
		d.t.Run("awaiting apply", func(t *testing.T) { checkApply(d.in(t), "awaiting", works) })
	}
}

func checkHandler(d driver, style string, want outcome) {
	if want == refused {
		d.want("invalid", "work", d.id, "10", style)
		return
	}
	d.enqueue("good", 1)
	d.enqueue("fail", 1)
	d.send("work", d.id, "10", style)
	if want == fails {
		d.admin.AwaitMatch("GET queues/"+d.id+"/dead", "(("+cause+").*){2}")
		return
	}
	d.admin.Await("GET queues/"+d.id, `"waiting":0,"claimed":0,"delayed":0,"dead":1,`)
	d.admin.Want("GET queues/"+d.id+"/dead", "", 200, "the job fails")
	d.prints("ran " + d.id + " good")
}

func checkApply(d driver, style string, want outcome) {
	d.setValue("good")
	follow := []string{"follow", d.folder(), d.id, style, "plain"}
	if want != works { // the call awaits the first use
		d.want("invalid", follow...)
		return
	}
	d.want("ok", follow...)
	if d.count("applied "+d.folder()) == 0 {
		d.t.Error("follow has returned before apply has run")
	}
	d.setValue("rejected")
	d.awaitReport("the value is rejected")
}

func checkHealth(d driver, style string, want outcome) {
	d.setValue("sick")
	follow := []string{"follow", d.folder(), d.id, "plain", style}
	if want == refused {
		d.want("invalid", follow...)
		return
	}
	d.want("ok", follow...)
	if want == fails {
		d.awaitReport(cause)
		return
	}
	d.awaitReport(`"` + returnedFalse + `"|: ` + returnedFalse)
	d.setValue("good")
	d.awaitReport(current)
}

func checkAction(d driver, style string, want outcome) {
	if want != works {
		d.want("invalid", "lock", d.id, "10", "", style)
	} else {
		d.want("ok", "lock", d.id, "10", "", style)
		d.admin.Want("GET kv?key=/"+d.id, "", 200, "fenced")
	}
	d.admin.Want("POST locks/"+d.id, "", 200, "")
}

// checkFalseHealth requires that false ends a rollout, and that a value which only resembles it does not.
func checkFalseHealth(d driver) {
	d.setValue("zero")
	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.awaitReport(current)
	d.release("sick", "--stages 100% --observe 30s").Ends(1, "rolled back in stage 1.*"+returnedFalse)
	d.admin.Want("GET kv?key="+d.folder()+"value", "", 200, "zero")
}

// checkInvalidArguments has the usual ones. The client has no server, so it can neither ask nor wait for one.
func checkInvalidArguments(d driver) {
	const addr = "10.0.0.7:8000"
	offline := d.another("http://127.0.0.1:1")
	for _, command := range []string{
		"register orders web1.example.com " + addr, "register Orders web1 " + addr, "register order_api web1 " + addr,
		"register orders web1 0.0.0.0:8000", "register orders web1 10.0.0.7", "register orders web1 http://" + addr,
		"register orders web1 " + addr + " ",
		"work mail/out 10 plain", "work  10 plain", "work mail 0.01 plain", "work mail -10 plain", "work mail 600000 plain",
		"lock report 0.01  plain", "lock  10  plain", "once report -1 good", "campaign report 0.01  db1", "subscribe /shop plain",
		"follow /shop web1 plain plain", "follow / web1 plain plain", "follow /shop/ web1 plain plain Canary",
	} {
		offline.want("invalid", strings.Split(command, " ")...)
	}
	if d.name != "go" {
		offline.want("ok", "register", "orders", "web1", addr)
		offline.want("ok", "work", "mail", "10", "plain")
		checkValidators(offline)
	}
}

// checkStringForList requires that one string does not become a tag for each letter.
func checkStringForList(d driver) {
	if result := d.send("register-string", d.id, "a", "127.0.0.1:1", "canary")(); !strings.HasPrefix(result, "invalid ") {
		d.admin.Await("GET services/"+d.id, `"tags":["canary"]`)
	}
}

// checkMissingRevision passes the revision of an entry that does not exist, which must not make the write unconditional.
func checkMissingRevision(d driver) { d.want("invalid", "put", "/"+d.id, "x", "") }

// checkRefusedFolder uses a name that only the server rejects.
func checkRefusedFolder(d driver) {
	folder := "/" + strings.Repeat("x", 2000) + "/"
	if result := d.send("follow", folder, d.id, "plain", "plain")(); !strings.Contains(result, "too long") {
		d.t.Errorf("got %s", result)
	}
}

// testMissingGrants starts background work without permissions, grants them, and revokes them again.
func testMissingGrants(t *testing.T, languages []language) {
	c := cluster.Start(t, cluster.Options{})
	roles := map[string][]string{}
	for _, l := range languages {
		roles[l.name] = nil
	}
	c.EnableUsers(roles)
	concurrently(t, languages, language.String, func(t *testing.T, l language) {
		d := startDriver(t, l, c.Admin(), c.Members[0].URL, l.name+":"+cluster.Password, t.TempDir())
		d.setValue("good")
		d.enqueue("good", 1)
		register, follow := []string{"register", d.id, "a", "127.0.0.1:1"}, []string{"follow", d.folder(), d.id, "plain", "plain"}
		work := []string{"work", d.id, "10", "plain"}
		commands := map[string][]string{"--service " + d.id: register, d.folder() + " --prefix": follow, "--queue " + d.id: work} // by grant
		const logged = `(?m)^(ERROR|SEVERE) .*grant-permission .*`
		for grant, command := range commands {
			if result := d.send(command...); l.name != "go" {
				d.prints(logged + grant)
			} else if text := result(); !strings.Contains(text, "grant-permission") || !strings.Contains(text, grant) { // its calls wait
				t.Errorf("%s: %s", command[0], text)
			}
		}

		permit := "role grant-permission " + l.name + " readwrite "
		d.admin.RunAll(permit+fmt.Sprintf("--service %[1]s --queue %[1]s --releases %[2]s --reports %[2]s", d.id, d.folder()), permit+"--prefix "+d.folder())
		if l.name == "go" {
			for _, command := range commands {
				d.send(command...)
			}
		}
		d.prints("ran " + d.id + " good")
		d.admin.Await("GET services/"+d.id, `"status":"passing"`)
		d.awaitReport(current)

		before := len(d.child.Output())
		d.admin.Run("user revoke-role " + l.name + " " + l.name)
		d.setValue("changed")
		for _, subject := range []string{"--service " + d.id, d.folder()} {
			d.printsAfter(before, logged+subject)
		}
	})
}
