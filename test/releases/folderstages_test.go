package releases

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/kvorum/kvorum/client"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/release/subscriber"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

// A shop is the folder /c/ with two machines, which reject pool=0.
type shop struct {
	cluster.User
	received sync.Map // the keys are "MACHINE POOL"
}

func startShop(t *testing.T, c *cluster.Cluster) *shop {
	s := &shop{User: c.User()}
	s.WithInput("pool: 10").Run("apply /c/ -m first")
	f := publisher.Folder{Store: kvstore.NewStore(c.Store().ActiveConnection()), Prefix: "/c/", Timeout: time.Minute}
	for _, name := range []string{"web1", "web2"} {
		apply := func(_ context.Context, content release.Content) error {
			s.received.Store(name+" "+string(content.Keys["pool"]), true)
			if string(content.Keys["pool"]) == "0" {
				return errors.New("the pool is empty")
			}
			return nil
		}
		t.Cleanup(cluster.KeepRunning(t, name, func(ctx context.Context) error {
			return subscriber.Follow(ctx, f.Folder, release.Machine{Name: name}, subscriber.Handler{Apply: apply})
		}))
	}
	time.Sleep(2 * time.Second)
	return s
}

func (s *shop) wantProtected() {
	s.T().Helper()
	time.Sleep(2 * time.Second)
	if _, ok := s.received.Load("web2 0"); ok {
		s.T().Fatal("the bad change has reached the second machine")
	}
}

func TestFolderStages_ApplyToEachChangeOfApply(t *testing.T) {
	grants := []string{"readwrite --prefix /c/", "readwrite --releases /c/", "read --reports /c/"}
	for name, o := range map[string]cluster.Options{"member": {}, "secure proxy": {Secure: true, Proxy: true, Grants: grants}} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
				s := startShop(t, c)
				bad := s.WithInput("pool: 0")
				bad.Exits(int(exit.BadArgs), "--tolerate requires --stages", "apply /c/ --tolerate 1")
				s.Exits(0, "no stages of its own", "release stages /c/")
				s.Exits(int(exit.BadArgs), "must be larger", "release stages /c/ 2,1")
				s.Exits(0, "a change would be rejected now", "release stages /c/ tag=canary")
				s.Run("release stages /c/ 1,100% --observe 2s --tolerate 1")
				s.Exits(0, "stages 1:2s,100%:2s, with a tolerance of 1.", "release stages /c/")

				bad.Exits(0, "Stage 2 (100%:2s) adds web2.", "apply /c/ --dry-run")
				for _, flags := range []string{"", "-m again --retry-elsewhere", "-m other --stages 1:1s"} {
					bad.Exits(1, "rolled back in stage 1", "apply /c/ "+flags)
				}
				s.WithInput("x: 1").Exits(1, `bypass the stages of the folder "/c/"`, "apply /c/sub/")
				c.Admin().WithInput("c/pool: 0").Exits(1, "--stages none", "apply /")
				s.wantProtected()

				s.WithInput("pool: 20").Exits(0, "stage 2 of 2", "apply /c/ --wait")
				s.Exits(0, "Apply the standard input", "release list /c/")
				for _, out := range []string{s.Run("release rollback /c/"), s.WithInput("pool: 30").Run("apply /c/ --stages none")} {
					if strings.Contains(out, "stage") {
						t.Errorf("the change was not immediate: %s", out)
					}
				}
				s.Run("release stages /c/ none")
				s.WithInput("pool: 40").Exits(0, "Changed 1 key", "apply /c/")
			})
		})
	}
}

func TestFolderStages_ApplyToEachChangeByHTTP(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := startShop(t, c)
		const edit = "POST releases/edit?prefix=/c/"
		s.Want("PUT releases/stages?prefix=/c/", "", 400, "stages")
		s.Want("PUT releases/stages?prefix=/c/&stages=1:1s,100%25:1s", "", 200, "1:1s,100%:1s")
		s.Want("GET releases/owner?key=/c/pool", "", 200, `"staged":true`)
		s.Want("POST releases/forecast?prefix=/c/", "", 200, `"machines":["web2"]`)

		bad := `{"plan":{"operation":"apply","prefix":"L2Mv","content":"cG9vbDogMA=="},"message":"why"}` // pool: 0
		s.Want(edit, bad, 200, `"status":"running"`)
		s.Await("GET releases?prefix=/c/", `"result":"failed","failed":["web1"]`)
		s.wantProtected()
		s.Want("POST releases/forecast?prefix=/c/&stages=none", bad, 200, "web1: the pool is empty")
		s.Want("POST releases/edit?prefix=/c/sub/", `{"key":"L2Mvc3ViL3g=","message":"why"}`, 409, "bypass the stages") // /c/sub/x
		s.Want("POST releases/edit?prefix=/d/", bad, 400, "not below the folder")

		reviewed := s.Revision()
		s.Run("put /c/pool 11")
		s.Want(edit, `{"plan":{"operation":"delete","prefix":"L2Mv"},"revision":`+reviewed+`,"message":"why"}`, 409, "concurrently")
		s.Want(edit+"&stages=none", `{"key":"L2MvYg==","message":"why"}`, 200, `"status":"released"`)
		s.Want(edit, `{"plan":{"operation":"delete","keys":["L2MvYg=="]},"message":"why"}`, 200, `"status":"running"`)
		s.Await("GET releases?prefix=/c/", `"current":5`)
		s.Want("GET kv?key=/c/b", "", 404, "")
	})
}

func TestFolderStages_OutlastAHotfixOfASubfolder(t *testing.T) {
	o := cluster.Options{Secure: true, Grants: []string{"readwrite --prefix /c/", "readwrite --releases /c/", "read --reports /c/"}}
	cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
		s := startShop(t, c)
		s.WithInput("x: 1").Run("apply /c/own/ -m first")
		s.Exits(0, "had releases before:\n  /c/own/\n", "release stages /c/ 1:1s,100%:1s")
		s.WithInput("x: 1").Run("apply /c/db/ -m hotfix --stages none")
		s.WithInput("x: 2").Exits(1, `bypass the stages of the folder "/c/"`, "apply /c/db/")
		s.WithInput("x: 2").Exits(0, "Changed 1 key", "apply /c/own/")
		s.Exits(0, "The stages of /c/ cover it.", "release stages /c/db/")
		s.Exits(0, `"exempt":["/c/own/"]`, "release stages /c/ -w json")
		s.WithInput("db: {x: 3}").Exits(0, "stage 2 of 2", "apply /c/")

		// The console asks for the folder, and releases the key there.
		s.Want("GET releases/owner?key=/c/db/y", "", 200, `"folder":"/c/","permitted":true,"staged":true`)
		if r := s.Send("POST plan", `{"operation":"delete","prefix":"L2Mv"}`); !strings.Contains(r.Body, `"staged":["/c/"],"partly_staged":true`) {
			t.Errorf("the plan is %s", r.Body)
		}
		const edit = `{"key":"L2MvZGIveQ==","message":"why"}` // /c/db/y
		s.Want("POST releases/edit?prefix=/c/db/", edit, 409, "bypass the stages")
		s.Want("POST releases/edit?prefix=/c/", edit, 200, `"status":"running"`)
		s.Await("GET releases?prefix=/c/", `"current":3`)
		s.Want("GET kv?key=/c/db/y", "", 200, "")
		time.Sleep(time.Second)
		s.Run("release rollback /c/")
		s.Want("GET kv?key=/c/db/y", "", 404, "")
	})
}

func TestFolderStages_BindUsersWhoMayNotReadThem(t *testing.T) {
	o := cluster.Options{Secure: true, Grants: []string{"readwrite --prefix /c/", "readwrite --releases /c/z/db/"}}
	cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
		c.Admin().Run("release stages /c/z/ 1")
		u := c.User()
		u.WithInput("a: 1\nb: {x: 1}\nz: {x: 1}").Exits(1, `bypass the stages of the folder "/c/z/"`, "apply /c/")
		u.Want("POST releases/edit?prefix=/c/z/db/", `{"key":"L2Mvei9kYi94","message":"why"}`, 409, "bypass the stages") // /c/z/db/x
		u.Exits(0, "The stages of /c/z/ cover it.", "release stages /c/z/db/")
	})
}

func TestApply_RejectsChangesThatHaveFailed(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := startShop(t, c)
		s.WithInput("pool: 0").Exits(1, "rolled back", "apply /c/ -m bad --stages 1,100%")
		const warning = `have failed in the rollout of release 2 of "/c/": web1: the pool is empty`
		merged := s.WithInput("pool: 0\nother: 1")
		merged.Exits(1, warning, "apply /c/ --dry-run")
		merged.Exits(1, "--stages none", "apply /c/")
		merged.Exits(1, "--stages none", "apply /c/ -m merge")
		s.WithInput("c: {pool: 0}").Exits(1, "--stages none", "apply /")
		const bad = `{"plan":{"operation":"apply","prefix":"L2Mv","content":"cG9vbDogMA=="},"message":"why"}` // pool: 0
		s.Want("POST releases/edit?prefix=/c/", bad, 409, "stages=none")
		s.wantProtected()
		if out := merged.Run("apply /c/ --dry-run --hide-values --stages none"); strings.Contains(out, "is empty") || !strings.Contains(out, "web1") {
			t.Errorf("with hidden values: %s", out)
		}
		merged.Exits(0, warning, "apply /c/ -m merge --stages none --show-values")
		time.Sleep(2 * time.Second)
		s.Exits(0, "[failing on 2 machines] merge", "release list /c/")
		s.Exits(0, `"failed_machines":["web1","web2"]`, "release list /c/ -w json")
		s.Run("release rollback /c/ --wait")
		s.Exits(0, "[repeats the failed release 2] merge", "release list /c/")
		s.Exits(1, "name the release to restore", "release rollback /c/")
		s.Want("POST releases/rollback?prefix=/c/", "", 409, "name the release to restore")
		merged.Exits(1, "--stages none", "apply /c/")
		s.Want("POST releases/edit?prefix=/c/&stages=none", bad, 200, `"repeats":2`)
	})
}

func TestApply_ObservesTheFoldersStagesForAnotherTime(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := startShop(t, c)
		s.WithInput("pool: 11").Exits(int(exit.BadArgs), "requires --stages", "apply /c/ --observe 2s")
		s.Run("release stages /c/ 1:1h,100%:1h")
		s.WithInput("pool: 11").Exits(0, "1:2s,100%:2s", "apply /c/ --observe 2s")
		s.Exits(0, "1:1h0m0s", "release stages /c/")
	})
}

func TestUserWithoutGrantsOnReleases_CausesNoDenial(t *testing.T) {
	log := t.TempDir() + "/audit.log"
	o := cluster.Options{Secure: true, Grants: []string{"readwrite --prefix /c/"}, Flags: []string{"--audit-log=writes", "--audit-log-file=" + log}}
	cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
		for _, u := range []cluster.User{c.User(), c.User().ViaProxy("")} {
			u.WithInput("pool: " + c.Admin().Revision()).Run("apply /c/")
			u.Run("sync /c/ --once", c.TempDir())
			_, err := client.Follow[map[string]string](t.Context(), u.Client(), "/c/", nil)
			cluster.Must(t, err)
		}
		c.Admin().Run("release stages /c/ 1")
		c.User().WithInput("pool: 0").Exits(int(exit.Permission), "--releases /c/", "apply /c/")
		time.Sleep(70 * time.Second) // Follow looks for a new grant each minute
		if text, err := os.ReadFile(log); !strings.Contains(string(text), "/c/pool") || strings.Contains(string(text), "PermissionDenied") {
			t.Errorf("the audit log is %s: %v", text, err)
		}
	})
}

func TestMachinesWithTheDocumentedGrants_CauseNoDenial(t *testing.T) {
	log := t.TempDir() + "/audit.log"
	grants := []string{"read --prefix /c/", "read --releases /c/", "readwrite --reports /c/"}
	o := cluster.Options{Secure: true, Grants: grants, Flags: []string{"--audit-log=writes", "--audit-log-file=" + log}}
	cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
		c.Admin().Run("put /c/pool 1")
		for name, u := range map[string]cluster.User{"direct": c.User(), "proxied": c.User().ViaProxy("")} {
			u.Start("sync /c/ --report --machine agent-"+name, c.TempDir())
			_, err := client.Follow(t.Context(), u.Client(), "/c/", &client.FollowOptions[map[string]string]{Machine: "program-" + name})
			cluster.Must(t, err)
			poll := "POST folder?prefix=/c/&process=1&machine=poller-" + name
			poll += "&version=" + u.Want(poll, "", 200, "").Field("version")
			u.Want(poll+"&wait=70s", "", 200, "") // a sender looks for a new grant each minute
			c.Admin().Match("GET machines?prefix=/c/", "", 200, "agent-"+name+".*poller-"+name+".*program-"+name)
			u.Want(poll+"&stopping=true", "", 200, "")
		}
		if text, err := os.ReadFile(log); !strings.Contains(string(text), "/c/pool") || strings.Contains(string(text), "PermissionDenied") {
			t.Errorf("the audit log is %s: %v", text, err)
		}
	})
}

func TestEditorWithTheDocumentedGrants_WaitsWithoutDenial(t *testing.T) {
	log := t.TempDir() + "/audit.log"
	grants := []string{"readwrite --prefix /c/", "readwrite --releases /c/", "read --reports /c/"}
	o := cluster.Options{Secure: true, Grants: grants, Flags: []string{"--audit-log=writes", "--audit-log-file=" + log}}
	cluster.Virtual(t, o, func(t *testing.T, c *cluster.Cluster) {
		c.Admin().Run("put /c/pool 1")
		_, err := client.Follow(t.Context(), c.Admin().Client(), "/c/", &client.FollowOptions[map[string]string]{Machine: "program"})
		cluster.Must(t, err)
		time.Sleep(2 * time.Second)
		for _, u := range []cluster.User{c.User(), c.User().ViaProxy("")} {
			u.WithInput("pool: " + c.Admin().Revision()).Run("apply /c/ -m change --wait")
			u.Run("release list /c/")
		}
		time.Sleep(2 * time.Second) // the log is flushed each second
		if text, err := os.ReadFile(log); !strings.Contains(string(text), "/c/pool") || strings.Contains(string(text), "PermissionDenied") {
			t.Errorf("the audit log is %s: %v", text, err)
		}
	})
}

// At such a proxy, "role get" omits the wide grant.
func TestStages_ApplyInANamespaceWithinAGrant(t *testing.T) {
	const wide = "readwrite --prefix /teams/"
	for name, grants := range map[string][]string{"alone": {wide}, "beside a narrow one": {wide, "readwrite --prefix /teams/shop/c/"}} {
		t.Run(name, func(t *testing.T) {
			cluster.Virtual(t, cluster.Options{Secure: true, Grants: grants}, func(t *testing.T, c *cluster.Cluster) {
				u := c.User().ViaProxy("/teams/shop")
				u.WithInput("pool: 1").Run("apply /c/ -m first")
				u.Start("sync /c/ --report --machine agent", c.TempDir())
				_, err := client.Follow(t.Context(), u.Client(), "/c/", &client.FollowOptions[map[string]string]{Machine: "program"})
				cluster.Must(t, err)
				time.Sleep(2 * time.Second)
				u.Run("release stages /c/ machine=agent,machine=program --observe 1s")
				u.WithInput("pool: 2").Exits(0, "applied by 2 of 2 machines", "apply /c/")
			})
		})
	}
}

func TestStatus_NamesTheMemberThatRunsARollout(t *testing.T) {
	cluster.Virtual(t, cluster.Options{}, func(t *testing.T, c *cluster.Cluster) {
		s := startShop(t, c)
		s.Want("POST releases/edit?prefix=/c/&stages=1:manual", `{"key":"L2MvYg==","message":"why"}`, 200, `"status":"running"`)
		time.Sleep(5 * time.Second)
		s.Exits(0, "m1 runs a rollout", "status --exit-code")
		s.Match("GET cluster", "", 200, `"id":"member-runs-rollout","level":"hint","title":"m1 runs a rollout`) // doctor prints it
		s.Run("release abort /c/")
		time.Sleep(30 * time.Second)
		if out := s.Run("status"); strings.Contains(out, "rollout") {
			t.Errorf("after the rollout: %s", out)
		}
	})
}
