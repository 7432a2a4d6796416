package browser

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/feature/release/publisher"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// A sample is a member with data for each page. Of each kind, the user kim may change one thing and only read another.
// Things of one kind differ only in a number, so that the crawler operates one of them.
type sample struct {
	variant
	t   *testing.T
	url string

	root *clientv3.Client
	api  *page // sends requests as root; it has no tab

	past       int64 // a revision at which the keys differ from the present ones
	serial     atomic.Int64
	rollouts   sync.WaitGroup
	rollingOut atomic.Bool
}

func newSample(t *testing.T, v variant) *sample {
	cluster := kvorumtest.Start(t, 1, "--backup-to="+t.TempDir(), "--bcrypt-cost=4")
	s := &sample{variant: v, t: t, url: cluster.Endpoints()[0], root: cluster.Client()}
	s.addTeamRole()
	enableAuth(t, s.root, "team")
	root, err := clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints(), Username: "root", Password: "rootpw", Logger: zap.NewNop()})
	s.must(err)
	t.Cleanup(func() { root.Close() })
	t.Cleanup(s.rollouts.Wait)
	s.root, s.api = root, &page{t: t, url: strings.Replace(s.url, "//", "//root:rootpw@", 1)}

	followShop(t, root)
	s.past = put(t, root, "/team/limits.json", "{}", "/config/colour", "red")
	for i := range s.size(1, 60) {
		put(t, root, "/team/limits.json", fmt.Sprintf(`{"most":%d}`, i))
	}
	putMany(t, root, "/team/old%d", s.size(2, 210))
	s.remove("/team/old")
	putMany(t, root, "/config/old%d", 1)
	s.remove("/config/old")
	for i := range s.size(1, 25) {
		s.api.call("PUT", fmt.Sprintf("quotas/prefix?prefix=/team/%d/&keys=100", i), nil)
	}
	for range s.size(0, 110) {
		grant(t, root, s.numbered("/team-sessions/"))
	}
	for range s.size(0, 210) {
		s.api.call("PUT", "services/web/"+s.numbered("n")+"?addr=10.0.0.1:80&ttl=3600", nil)
	}
	for _, restorer := range s.restorers() {
		restorer.run()
	}
	return s
}

func (s *sample) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *sample) size(little, much int) int {
	if s.much {
		return much
	}
	return little
}

// pair returns what kim may only read and what kim may change. For root they do not differ, so one suffices.
func (s *sample) pair(readOnly, writable string) []string {
	if s.user == "root" {
		return []string{writable}
	}
	return []string{readOnly, writable}
}

// numbered returns a new name.
func (s *sample) numbered(prefix string) string { return fmt.Sprint(prefix, s.serial.Add(1)) }

func (s *sample) addTeamRole() {
	s.must(second(s.root.RoleAdd(s.t.Context(), "team")))
	permit := func(permission clientv3.PermissionType, from, to string) {
		s.must(second(s.root.RoleGrantPermission(s.t.Context(), "team", from, to, permission)))
	}
	read, write := clientv3.PermissionType(clientv3.PermRead), clientv3.PermissionType(clientv3.PermReadWrite)
	for permission, prefixes := range map[clientv3.PermissionType][]string{
		read:  {queue.PrefixOf("audit"), "/shop/", release.Root + "/", machines.Root + "/", "/kvorum/locks/"},
		write: {queue.PrefixOf("mail"), "/pay/", "/team", "clock"},
	} {
		for _, prefix := range prefixes {
			permit(permission, prefix, clientv3.GetPrefixRangeEnd(prefix))
		}
	}
	for name, permission := range map[string]clientv3.PermissionType{"kvorum-sync": read, "billing": read, "web": write} {
		from, to := services.Range(name)
		permit(permission, from, to)
	}
}

// views returns where the crawler begins on a page. It does not walk the tree of keys, so it needs the folders and keys
// whose controls differ.
func (s *sample) views(page string) []view {
	if page != "keys" {
		return []view{{address: "#/" + page}}
	}
	past := fmt.Sprint("?rev=", s.past)
	var views []view
	for _, name := range []string{"", "limits.json", "binary", "long", "old1", past} {
		views = append(views, view{address: "#/keys/team/" + name})
	}
	if s.user == "root" {
		return append(views, view{"#/keys/pay/fee?view=edit", "with releases"})
	}
	for _, name := range []string{"", "colour", past} {
		views = append(views, view{"#/keys/config/" + name, "read-only"})
	}
	return views
}

// A restorer writes the data that the controls of some pages consume.
type restorer struct {
	pages string
	run   func()
}

func (s *sample) restorers() []restorer {
	return []restorer{
		{"keys live", s.restoreKeys}, {"releases", s.restoreReleases}, {"leases locks", s.restoreLeases},
		{"services", s.restoreServices}, {"machines", s.restoreMachines}, {"queues", s.restoreQueues}, {"access", s.restoreUsers},
		{"backups", s.restoreBackups},
	}
}

// restore writes the data for a page.
func (s *sample) restore(page string) {
	for _, restorer := range s.restorers() {
		if slices.Contains(strings.Fields(restorer.pages), page) {
			restorer.run()
		}
	}
}

func (s *sample) remove(prefix string) {
	s.must(second(s.root.Delete(s.t.Context(), prefix, clientv3.WithPrefix())))
}

func (s *sample) restoreKeys() {
	s.remove("/teamxy/") // where the crawler copies the folder
	s.remove("/team/")
	putMany(s.t, s.root, "/team/many/%d", s.size(1, 210))
	put(s.t, s.root, "/team/limits.json", `{"most":1}`, "/config/colour", "green", "/pay/fee", "1")
	put(s.t, s.root, "/team/limits.json", `{"most":2}`, "/config/colour", "blue", "/pay/fee", "2", "/secret/token", "1",
		"/team/binary", "\x00\xff", "/team/long", strings.Repeat("x", s.size(1, 5000))+strings.Repeat("\nx", s.size(1, 2100)))
}

// publish adds a key to a folder with a release.
func (s *sample) publish(folder string, stages ...publisher.Stage) error {
	now, err := s.root.Get(s.t.Context(), folder)
	if err != nil {
		return err
	}
	f := publisher.Folder{Store: kvstore.NewStore(s.root.ActiveConnection()), Prefix: folder, Timeout: time.Minute}
	return second(f.Publish(s.t.Context(), publisher.Proposal{
		Changes: []plan.Change{{Key: s.numbered(folder + "key"), Value: []byte("1")}}, Revision: now.Header.Revision,
		Author: "ci", Message: "Add a key", Stages: stages, Limit: time.Hour,
	}))
}

// restoreReleases gives /pay/ releases and an edit outside them, and /shop/ a rollout that waits for approval.
func (s *sample) restoreReleases() {
	s.api.call("PUT", "releases/stages?prefix=/pay/&stages=none", nil)
	s.api.call("PUT", "releases/stages?prefix=/shop/&stages=none", nil)
	s.must(s.publish("/pay/"))
	s.must(s.publish("/pay/"))
	put(s.t, s.root, "/pay/fee", s.numbered(""))

	stages, err := publisher.ParseStages("1:manual", time.Hour)
	s.must(err)
	wait.For(s.t, "a rollout that waits for approval", func() bool {
		if s.rollingOut.CompareAndSwap(false, true) {
			s.rollouts.Go(func() {
				defer s.rollingOut.Store(false)
				_ = s.publish("/shop/", stages...) // the crawler may abort it
			})
		}
		var list struct {
			Rollout struct {
				AwaitsApproval bool `json:"awaits_approval"`
			}
		}
		s.api.call("GET", "releases?prefix=/shop/", &list)
		return list.Rollout.AwaitsApproval
	})
}

func (s *sample) restoreLeases() {
	for _, prefix := range s.pair("/config/", "/team-") {
		grant(s.t, s.root, s.numbered(prefix+"sessions/"))
		lease := grant(s.t, s.root)
		attach(s.t, s.root, lease, fmt.Sprintf("%s/%x", s.numbered(prefix+"lock"), lease))
	}
}

func (s *sample) restoreServices() {
	for _, name := range s.pair("billing", "web") {
		for _, id := range []string{"a-serving", "drained"} {
			s.api.call("PUT", fmt.Sprintf("services/%s/%s?addr=10.0.0.1:80&ttl=3600&tag=blue", name, id), nil)
			s.api.call("PUT", fmt.Sprintf("services/%s/%s/drain", name, id), nil)
		}
		s.api.call("DELETE", "services/"+name+"/a-serving/drain", nil)
		s.api.call("PUT", "services/"+name+"/a-serving?addr=10.0.0.1:80&ttl=3600&tag=blue", nil)
	}
}

func (s *sample) restoreMachines() {
	for _, folder := range s.pair("config", "team") {
		_, err := services.Heartbeat(s.t.Context(), kvstore.NewStore(s.root.ActiveConnection()), &services.Registration{
			Service: "kvorum-sync", ID: folder, Weight: 1, TTL: time.Hour, Failing: "invalid value",
			Meta: map[string]string{
				"machine": folder, "target": "/etc/" + folder, "prefix-0": `"/` + folder + `/"`, "revision": fmt.Sprint(s.past),
			},
		})
		s.must(err)
	}
}

// restoreQueues gives the queues jobs in each state.
func (s *sample) restoreQueues() {
	for _, name := range s.pair("audit", "mail") {
		path, jobs := "queues/"+name, 2
		if name == "mail" {
			jobs = s.size(2, 105)
		}
		var has struct{ Waiting, Claimed, Delayed, Dead int }
		take := func() string {
			s.api.call("POST", path+"?attempts=1", nil)
			return s.api.call("POST", path+"/take?ttl=3600&wait=60s", nil).Get("Kvorum-Receipt")
		}
		s.api.call("GET", path, &has)
		for range jobs - has.Dead {
			s.api.call("POST", path+"/claims/"+take()+"/release", nil)
		}
		for range 1 - has.Claimed {
			take()
		}
		for range jobs - has.Delayed {
			s.api.call("POST", path+"?delay=1h", nil)
		}
		for range jobs - has.Waiting {
			s.api.call("POST", path+"?attempts=1", nil)
		}
	}
}

// restoreUsers adds the users and roles that the crawler has deleted, and deletes those that it has added.
func (s *sample) restoreUsers() {
	ctx := s.t.Context()
	for _, err := range []error{
		second(s.root.UserDelete(ctx, "xy")), second(s.root.RoleDelete(ctx, "xy")),
		second(s.root.UserAdd(ctx, "kim", "kimpw")), second(s.root.RoleAdd(ctx, "reader")), second(s.root.RoleAdd(ctx, "team")),
	} {
		if err != nil && !strings.Contains(err.Error(), "already exists") && !strings.Contains(err.Error(), "not found") {
			s.t.Fatal(err)
		}
	}
}

func (s *sample) restoreBackups() {
	wait.For(s.t, "the first backup", func() bool {
		var list struct{ Backups []struct{} }
		s.api.call("GET", "backups", &list)
		return len(list.Backups) > 0
	})
}
