package browser

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/kvorumtest"
)

func shopOf(c *clientv3.Client) publisher.Folder {
	return publisher.Folder{Store: kvstore.NewStore(c.ActiveConnection()), Prefix: "/shop/", Timeout: time.Minute}
}

// addRelease publishes a release of /shop/ that adds a key.
func addRelease(t *testing.T, c *clientv3.Client, name, message string, stages ...publisher.Stage) error {
	now, err := c.Get(t.Context(), "/shop/")
	if err == nil {
		_, err = shopOf(c).Publish(t.Context(), publisher.Proposal{
			Changes: []plan.Change{{Key: "/shop/" + name, Value: []byte("value of " + name)}}, Revision: now.Header.Revision,
			Author: "ci", Message: message, Stages: stages, Limit: time.Minute,
		})
	}
	return err
}

func mustRelease(t *testing.T, c *clientv3.Client, name, message string) {
	t.Helper()
	if err := addRelease(t, c, name, message); err != nil {
		t.Fatal(err)
	}
}

func TestReleases_CompareAbortAndRollBack(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/releases")
	p.sees("There are no releases")
	mustRelease(t, c, "colour", "Choose a colour")
	mustRelease(t, c, "limit", "Add a <b>limit</b>")
	put(t, c, "/shop/colour", "edited by hand")
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	followShop(t, c)

	p.click("/shop/")
	p.sees("Add a <b>limit</b>")
	p.click("1 change of release 2")
	p.sees("value of limit")
	p.click("Close")
	p.click("Show the edits")
	p.sees("edited by hand")
	p.click("Close")

	p.address("#/machines")
	p.sees("3 of 3 configurations current.")
	p.click("(release 2)")
	stages, err := publisher.ParseStages("2,100%", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	running.Go(func() { ended <- addRelease(t, c, "banner", "Try a banner", stages...) })
	p.sees("observing 2 of 3 machines")
	p.address("#/overview")
	p.sees("Rolling out release 4")
	p.address("#/keys/shop/limit")
	p.edit("emergency")
	p.fill("Message", "During the rollout")
	p.click("Save")
	p.click("Continue without a release")
	p.sees("is not recorded as a release")
	p.click("Back")
	p.click("Cancel")
	p.address("#/releases/shop/")
	p.click("Abort")
	p.sees("Abort release 4?")
	// The first request arrives as if the dialog had been opened for an earlier rollout.
	eval[any](p, `void (window.send = fetch, window.fetch = (url, o) => send(url.replace('release=4', 'release=3'), o))`)
	p.click("Abort rollout")
	p.sees("release 4 was not aborted")
	eval[any](p, "void (window.fetch = send)")
	p.click("Abort rollout")
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "aborted") {
		t.Fatalf("the rollout has ended with %v", err)
	}

	p.click("Restore release 1")
	p.sees("is deleted")
	p.click("Roll back")
	p.sees("has the content of release 1.")
	r, err := c.Get(t.Context(), "/shop/", clientv3.WithPrefix())
	if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != "value of colour" {
		t.Errorf("after the rollback: %v, %v", r, err)
	}
}

// edit types a value for the key of the page, and asks for the review.
func (p *page) edit(value string) {
	p.t.Helper()
	p.click("Edit")
	p.fill("Value", value)
	p.click("Review")
}

func TestReleases_SaveRecordsOneOrWarns(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	mustRelease(t, c, "colour", "Choose a colour")
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		_ = subscriber.Follow(t.Context(), shopOf(c).Folder, release.Machine{Name: "web1"}, subscriber.Handler{Apply: func(_ context.Context, content release.Content) error {
			if string(content.Keys["colour"]) == "mauve" {
				return errors.New("unknown colour")
			}
			return nil
		}})
	})

	p := open(t, cluster.Endpoints()[0], "#/keys/shop/colour")
	p.edit("mauve")
	p.sees("This records a release of")
	p.fill("Message", "Try <b>mauve</b>")
	p.click("Save")
	p.sees("Saved as release 2")
	p.address("#/keys/shop/colour?view=history")
	p.click("Undo this change")
	p.sees("is not recorded as a release")
	p.click("Cancel")
	p.address("#/overview")
	p.sees("1 machine has failed")
	p.address("#/releases/shop/")
	p.sees("Try <b>mauve</b>")
	p.sees("1 machine has failed to apply this folder")
	r, err := http.Get(cluster.Endpoints()[0] + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	if metrics, _ := io.ReadAll(r.Body); !strings.Contains(string(metrics), "\nkvorum_machines_failed 1\n") {
		t.Error("the metrics do not count the failed machine")
	}

	if err := errors.Join(
		second(c.RoleAdd(t.Context(), "writer")),
		second(c.RoleGrantPermission(t.Context(), "writer", "/shop/", "/shop0", clientv3.PermissionType(clientv3.PermReadWrite))),
	); err != nil {
		t.Fatal(err)
	}
	enableAuth(t, c, "writer")
	p = open(t, cluster.Endpoints()[0], "#/keys/shop/colour")
	p.signIn("kim")
	p.edit("blue")
	p.sees("is not recorded as a release")
	p.click("Save")
	p.sees("Saved")
}

func TestReleases_TryAnEditOnOneMachine(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	mustRelease(t, c, "colour", "Choose a colour")
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	var received sync.Map // the keys are "MACHINE VALUE"
	for _, name := range []string{"web1", "web2", "web3"} {
		apply := func(_ context.Context, content release.Content) error {
			received.Store(name+" "+string(content.Keys["colour"]), true)
			if string(content.Keys["colour"]) == "mauve" {
				return errors.New("unknown colour")
			}
			return nil
		}
		running.Go(func() {
			_ = subscriber.Follow(t.Context(), shopOf(c).Folder, release.Machine{Name: name}, subscriber.Handler{Apply: apply})
		})
	}
	wantOnlyOnWeb2 := func(value string) {
		t.Helper()
		for _, name := range []string{"web1", "web2", "web3"} {
			if _, has := received.Load(name + " " + value); has != (name == "web2") {
				t.Errorf("%s has received %s: %t", name, value, has)
			}
		}
	}
	p := open(t, cluster.Endpoints()[0], "#/machines")
	p.sees("3 of 3 configurations current.")
	review := func(value string) {
		p.address("#/keys/shop/colour")
		p.edit(value)
		p.fill("Message", "Try "+value)
	}

	review("green")
	p.typeStages("machine=web2:manual,100%:0s")
	p.sees("rolls it out in these stages")
	p.click("Save")
	p.sees("observing 1 of 3 machines. Waiting for approval.")
	wantOnlyOnWeb2("green")
	p.click("Approve")
	p.click("Approve stage")
	p.sees("Release 2 is current.")
	p.sees("Stage 1 was approved.")

	review("mauve") // with the stages of the last rollout
	p.click("Save")
	p.sees("Release 3 was rolled back, and has not changed the folder: web2: unknown colour")
	wantOnlyOnWeb2("mauve")

	review("blue") // the member stops during this rollout
	p.typeStages("1:30m")
	p.click("Save")
	p.sees("minutes left.")
}
