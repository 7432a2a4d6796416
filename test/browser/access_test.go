package browser

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/connect/apiclient"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/queue"
	"github.com/kvorum/kvorum/internal/feature/release"
	"github.com/kvorum/kvorum/internal/feature/release/machines"
	"github.com/kvorum/kvorum/internal/feature/services"
	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

func TestAccess_ShowsASuspension(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	url := cluster.Endpoints()[0]
	api := apiclient.New(apiclient.Options{
		Endpoints: []apiclient.Endpoint{{Network: "tcp", Address: strings.TrimPrefix(url, "http://")}},
		Login:     kvstore.NewLogin("root", "rootpw"),
	})
	defer api.Close()
	wait.For(t, "the suspension", func() bool {
		_, err := api.Do(t.Context(), apiclient.Request{
			Method: "PUT", Path: "suspensions", Query: map[string][]string{"user": {"kim"}},
		})
		return err == nil
	})
	p := open(t, url, "#/access?user=kim&key=/config/colour")
	p.signIn("root")
	p.sees("The user kim is suspended.")
	p.sees("No access")
}

func TestAccess_OpensWithAKeyOfTheUser(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/access")
	p.signIn("kim")
	p.await("the user's folder", `document.querySelector('input[aria-label=Key]').value === '/config/'`)
	p.seesNo("No access")
}

func TestAccess_ANewRoleHasOnlyTheChosenGrant(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	root, err := clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints(), Username: "root", Password: "rootpw"})
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	p := open(t, cluster.Endpoints()[0], "#/access")
	p.signIn("root")
	choose := func(field, value string) {
		eval[bool](p, fmt.Sprintf(`(e => (e.value = %s, e.dispatchEvent(new Event('change'))))(
			document.querySelector('dialog select[name=%s]'))`, quote(value), field))
	}
	type keys struct{ from, to string }
	wantGrants := func(role string, want []keys) {
		t.Helper()
		p.sees(role + " was created.")
		r, err := root.RoleGet(t.Context(), role)
		if err != nil {
			t.Fatal(err)
		}
		for _, perm := range r.Perm {
			if !slices.Contains(want, keys{string(perm.Key), string(perm.RangeEnd)}) {
				t.Errorf("%s has %v, want %v", role, perm, want)
			}
		}
		if len(r.Perm) != len(want) {
			t.Errorf("%s has %v, want %v", role, r.Perm, want)
		}
	}

	p.click("New role")
	p.fill("Name", "empty")
	choose("kind", "READ")
	p.click("Create")
	p.sees("Fill in “Key prefix”")
	choose("kind", "")
	p.click("Create")
	wantGrants("empty", nil)

	below := func(prefix string) keys { return keys{prefix, clientv3.GetPrefixRangeEnd(prefix)} }
	from, to := services.Range("pay-db")
	entries, clients := lock.Prefixes("backup")
	for _, tt := range []struct {
		scope, name, title string
		want               []keys
	}{
		{"Queue", "mail", "queue mail", []keys{below(queue.PrefixOf("mail"))}},
		{"Service", "pay-db", "service pay-db", []keys{{from, to}}},
		{"Lock", "backup", "lock backup", []keys{below(entries), below(clients)}},
		{"Reports of the folder", "/shop", "reports of /shop/", []keys{below(machines.Root + "/shop/")}},
		{"Releases of the folder", "/shop/", "releases of /shop/", []keys{below(release.Root + "/shop/")}},
	} {
		role := strings.Fields(tt.scope)[0]
		p.click("New role")
		p.fill("Name", role)
		choose("kind", "READWRITE")
		choose("scope", tt.scope)
		p.fill(tt.scope, tt.name)
		p.click("Create")
		wantGrants(role, tt.want)
		p.sees("read and write " + tt.title)
	}
	p.seesNo("/kvorum/")
}

// editRow opens the dialog of a user or role.
func (p *page) editRow(name string) {
	p.t.Helper()
	p.await("the row of "+name, fmt.Sprintf(`(e => !!e && (e.click(), true))([...document.querySelectorAll('tr')]
		.find(row => row.cells[0].innerText === %s)?.querySelector('.do button'))`, quote(name)))
}

func TestAccess_EditsAndDeletesUsersAndRoles(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/access")
	p.signIn("root")
	p.click("New role")
	p.fill("Name", "  ")
	p.click("Create")
	p.sees("Fill in “Name”.")
	p.click("Cancel")

	p.editRow("reader")
	p.await("the list of permissions", "!!(document.querySelector('dialog select[name=kind]').value = 'READ')")
	p.pick("Applies to", "Service")
	p.fill("Service", "web/*")
	p.click("Save")
	p.sees("is not valid")
	p.fill("Service", "web")
	p.click("Save")
	p.sees("read service web")

	p.editRow("reader")
	p.click("Delete …")
	p.sees("These users lose its permissions immediately: kim.")
	p.click("Delete")
	p.sees("reader was deleted.")
	p.editRow("kim")
	p.click("Delete …")
	p.sees("Delete the user kim?")
	p.click("Delete")
	p.sees("kim was deleted.")
}

func TestControls_FollowThePermissions(t *testing.T) {
	cluster := kvorumtest.Start(t, 1, "--backup-to="+t.TempDir())
	put(t, cluster.Client(), "/config/colour", "blue")
	enableAuth(t, cluster.Client(), "system:backup")
	root, err := clientv3.New(clientv3.Config{Endpoints: cluster.Endpoints(), Username: "root", Password: "rootpw"})
	if err != nil {
		t.Fatal(err)
	}
	defer root.Close()
	p := open(t, cluster.Endpoints()[0], "#/backups")
	p.signIn("kim")
	p.click("Back up now")
	p.sees("Saved and verified")

	p.address("#/keys/config/colour")
	p.sees("kim has read-only access")
	p.cannotClick("New key")
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	if _, err := root.RoleGrantPermission(t.Context(), "reader", "/config/", "/config0", readWrite); err != nil {
		t.Fatal(err)
	}
	p.click("Edit")
	p.click("Cancel")

	p.click("kim")
	p.click("Sign out")
	p.sees("With a client certificate")
	if _, err := root.AuthDisable(t.Context()); err != nil {
		t.Fatal(err)
	}
	p.sees("Recent changes")
}
