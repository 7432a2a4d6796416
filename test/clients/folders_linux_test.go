//go:build process

package clients

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/kvorum/kvorum/test/internal/cluster"
)

// received waits until the driver's subscription has received a value, and requires that it has received exactly these.
func (d driver) received(values ...string) {
	d.t.Helper()
	pattern := regexp.MustCompile("received " + d.folder() + ` (.*)\n`)
	var got []string
	d.await(fmt.Sprintf("the values %q", values), func(output string) bool {
		got = nil
		for _, match := range pattern.FindAllStringSubmatch(output, -1) {
			got = append(got, match[1])
		}
		return len(got) >= len(values)
	})
	if !slices.Equal(got, values) {
		d.t.Fatalf("the subscriber has received %q, want %q", got, values)
	}
}

func checkFolderRead(d driver) {
	if got := d.want("ok", "folder", d.folder()); got != "" {
		d.t.Errorf("an empty folder yields %q", got)
	}
	for key, value := range map[string]string{"/a": "1", "/sub/b": "2", "/raw": "\xff", "x/outside": "3"} {
		d.admin.Want("PUT kv?key=/"+d.id+key, value, 200, "")
	}
	if got := d.want("ok", "folder", d.folder()); got != "a=1 raw=0xff sub/b=2" {
		d.t.Errorf("the folder yields %q", got)
	}
}

// checkSubscription requires that a subscriber receives changes and deletions, but neither a candidate nor the same keys twice.
func checkSubscription(d driver) {
	d.setValue("rejected")
	if result := d.send("subscribe", d.folder(), "plain")(); !strings.Contains(result, "the value is rejected") {
		d.t.Errorf("the rejection of the first keys yields %s", result)
	}
	d.setValue("first")
	d.want("ok", "subscribe", d.folder(), "plain")
	if d.count("received "+d.folder()) == 0 {
		d.t.Error("subscribe has returned before apply has run")
	}
	d.setValue("first")
	d.admin.Match("GET machines?prefix="+d.folder(), "", 200, `"machines":\[\]`)

	d.want("ok", "follow", d.folder(), d.id, "plain", "plain")
	d.awaitReport(current)
	d.release("sick", "--stages 100% --observe 30s").Ends(1, "rolled back")
	d.awaitReport(current)
	d.release("promoted", "--stages 100% --observe 1s").Ends(0, "")
	d.received("first", "promoted")

	d.admin.Want("PUT kv?key="+d.folder()+"other", "", 200, "")
	d.received("first", "promoted", "promoted")
	d.admin.Run("del --prefix " + d.folder())
	d.received("first", "promoted", "promoted", "none")
}

// checkFailedDelivery requires that a change is delivered again after apply has failed, without a further change.
func checkFailedDelivery(d driver) {
	d.setValue("first")
	d.want("ok", "subscribe", d.folder(), "plain")
	d.setValue("once")
	d.received("first", "once")
	d.prints("rejected the keys.*" + d.id + "|" + d.id + ".*rejected the keys")
}

func checkSubscriberStyle(d driver, style string, want outcome) {
	d.setValue("good")
	if want != works { // the call awaits the first use
		d.want("invalid", "subscribe", d.folder(), style)
		return
	}
	d.want("ok", "subscribe", d.folder(), style)
	if d.count("received "+d.folder()) == 0 {
		d.t.Error("subscribe has returned before apply has run")
	}
}

// testReaders uses a secured cluster with only the grants to read a folder and an election.
func testReaders(t *testing.T, languages []language) {
	log := filepath.Join(t.TempDir(), "audit.log")
	c := cluster.Start(t, cluster.Options{Proxy: true, Flags: []string{"--audit-log=writes", "--audit-log-file=" + log}})
	c.EnableUsers(map[string][]string{"reader": nil})
	var drivers []driver
	for _, l := range languages {
		drivers = append(drivers, startDriver(t, l, c.Admin(), c.Proxy.URL, "reader:"+cluster.Password, t.TempDir()))
	}
	for _, d := range drivers {
		d.admin.RunAll("role grant-permission reader read --prefix "+d.folder(), "role grant-permission reader read --lock "+d.id)
		d.release("first", "").Ends(0, "")
		d.admin.Want("POST locks/"+d.id+"?ttl=1h&value=db1", "", 200, "")
	}
	before := read(t, log)
	concurrently(t, drivers, driver.String, func(t *testing.T, d driver) {
		d.t, d.admin = t, d.admin.In(t)
		d.want("ok", "subscribe", d.folder(), "plain")
		d.setValue("second")
		d.received("first", "second")
		if got := d.want("ok", "folder", d.folder()) + " " + d.want("ok", "leader", d.id); got != "value=second db1" {
			t.Errorf("the folder and the leader are %q", got)
		}
	})
	text := strings.TrimPrefix(read(t, log), before)
	if !strings.Contains(text, drivers[0].folder()) || strings.Contains(text, "PermissionDenied") {
		t.Errorf("the audit log is %s", text)
	}
	for _, d := range drivers {
		if result := d.send("subscribe", "/secret/", "plain")(); !strings.Contains(result, "grant-permission") {
			t.Errorf("%s: a subscription without the grant yields %s", d.name, result)
		}
	}
}

// testSubscribersThroughFaults changes the folders of running subscribers after each fault of their store.
func testSubscribersThroughFaults(t *testing.T, languages []language) {
	c := cluster.Start(t, cluster.Options{Proxy: true})
	member, snapshot := c.Members[0], filepath.Join(t.TempDir(), "snapshot.db")
	var drivers []driver
	var values []string
	for _, l := range languages {
		drivers = append(drivers, startDriver(t, l, c.Admin(), c.Proxy.URL, "", t.TempDir()))
	}
	change := func(value string) {
		for _, d := range drivers {
			d.setValue(value)
		}
	}
	expect := func(value string) {
		values = append(values, value)
		for _, d := range drivers {
			d.received(values...)
		}
	}

	change("first")
	c.Admin().Run("snapshot save", snapshot)
	c.Proxy.Kill()
	for _, d := range drivers {
		d.send("subscribe", d.folder(), "plain")
	}
	for _, d := range drivers {
		d.prints("(?i)warn.*" + d.folder())
	}
	c.Proxy.Start()
	expect("first")

	member.Kill()
	member.Start()
	change("restarted")
	expect("restarted")

	c.Proxy.Kill()
	change("compacted")
	c.Admin().Run("compaction " + c.Admin().Revision())
	c.Proxy.Start()
	expect("compacted")

	member.Restore(snapshot)
	expect("first")

	member.BootstrapAgain()
	c.Proxy.User().Await("GET folder?prefix=/a/", `"keys":{}`)
	time.Sleep(2 * time.Second) // no event marks that a subscriber has ignored the empty store
	change("replaced")
	expect("replaced")
	for _, d := range drivers {
		d.want("ok", "close")
	}
}

// checkLostFolder replaces the store by an empty one, which soon compacts its history, and so no longer reports the loss.
func (s scripted) checkLostFolder() {
	var polls atomic.Int64
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		const content = `{"revision":%d,"keys":{%s}}`
		switch n := polls.Add(1); n {
		case 1:
			fmt.Fprintf(w, content, 7, `"value":"first"`)
		case 2:
			if hadKeys, _ := strconv.ParseBool(r.FormValue("had_keys")); !hadKeys || r.FormValue("since") != "7" {
				s.t.Errorf("the poll %s cannot reveal a lost store", r.URL.RawQuery)
			}
			fail(w, http.StatusConflict)
		case 3, 4:
			fmt.Fprintf(w, content, n, "")
		case 5:
			fmt.Fprintf(w, content, 7, `"value":"back"`) // the same revision has other keys
		case 6:
			fmt.Fprintf(w, content, 8, "")
		default:
			<-r.Context().Done()
		}
	})
	s.want("ok", "subscribe", s.folder(), "plain")
	s.received("first", "back", "none")
}

// checkSubscriberClose requires that close ends a poll. The server responds just before close would give up.
func (s scripted) checkSubscriberClose() {
	began, ended := make(chan bool, 1), make(chan bool, 1)
	s.serve(func(w http.ResponseWriter, r *http.Request) {
		if r.FormValue("since") == "" {
			fmt.Fprint(w, `{"revision":1,"keys":{"value":"first"}}`)
			return
		}
		offer(began, true)
		select {
		case <-r.Context().Done():
			offer(ended, true)
		case <-time.After(9 * time.Second):
			offer(ended, false)
		}
	})
	idle := s.another(s.url)
	idle.want("ok", "subscribe", s.folder(), "plain")
	receive(s, "a poll", began)
	idle.want("ok", "close")
	if !receive(s, "the end of the poll", ended) {
		s.t.Error("the client still waits for its poll")
	}
	idle.want("closed", "subscribe", s.folder(), "plain")
}
