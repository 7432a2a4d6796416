package browser

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/kvorumtest"
)

func TestOverview_NamesTheMemberThatIsDown(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	put(t, cluster.Client(), "/a", "1")
	leader := cluster.Leader()
	silent, other := (leader+1)%3, (leader+2)%3
	p := open(t, cluster.Endpoints()[leader], "#/overview")
	p.sees("Healthy. The cluster survives the loss of one member.")

	cluster.Kill(silent)
	p.sees(fmt.Sprintf("m%d is down. The cluster does not survive the loss of another member.", silent))
	p.sees(fmt.Sprintf("m%d has not responded for", silent))

	// Without the other follower, one of two members would be left.
	p.address(fmt.Sprintf("#/cluster?remove=m%d", other))
	p.sees("This is not possible.")
	p.sees(fmt.Sprintf("Remove m%d instead", silent))
	p.click("Cancel")

	p.click(fmt.Sprintf("Actions for m%d", silent))
	p.click("Remove …")
	p.fill("To confirm", fmt.Sprintf("m%d", silent))
	p.click("Remove")
	p.sees(fmt.Sprintf("m%d was removed.", silent))
	p.sees("2 members")

	p.click("Add a member")
	p.sees("kvorum server --name m3 --join")
	p.seesNo("join-token")
	eval[any](p, withOwnCA)
	p.sees("kvorum join-token")
	p.seesNo("kvorum server --name")
}

// withOwnCA makes the members report that the cluster issues their certificates.
const withOwnCA = `{
	const fetch = window.fetch;
	window.fetch = async (url, options) => {
		const response = await fetch(url, options);
		if (!url.includes('/v1/cluster') || !response.ok) return response;
		const cluster = await response.json();
		for (const m of cluster.members) m.machine = { ...m.machine, own_ca: true };
		return Response.json(cluster);
	};
}; void 0`

func TestOverview_WithoutQuorum(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	put(t, cluster.Client(), "/a", "1")
	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.sees("Healthy")
	cluster.Kill(1)
	cluster.Kill(2)
	p.sees("No quorum. Nothing can be written.")
	p.sees("This page may be outdated.")
	p.sees("Try m2")
	cluster.Restart(1)
	p.sees("m2 is down. The cluster does not survive the loss of another member.")
}

// With 5,000 changes a second, the page responds, and shows a change that matters.
func TestLive_FollowsFiveThousandChangesASecond(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	c := cluster.Client()
	p := open(t, cluster.Endpoints()[0], "#/live")
	p.sees("No changes yet")

	const perSecond, batch, writers = 5000, 50, 4
	ctx, cancel := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	defer writing.Wait()
	defer cancel()
	var written atomic.Int64
	began := time.Now()
	for writer := range writers {
		writing.Go(func() {
			next := time.NewTicker(time.Second * batch * writers / perSecond)
			defer next.Stop()
			for n := 0; ctx.Err() == nil; <-next.C {
				var puts []clientv3.Op
				for range batch {
					puts = append(puts, clientv3.OpPut(fmt.Sprintf("/sessions/%d%04d", writer, n%5000), fmt.Sprintf(`{"user":%d}`, n)))
					n++
				}
				if _, err := c.Txn(ctx).Then(puts...).Commit(); err == nil {
					written.Add(batch)
				} else if ctx.Err() == nil {
					t.Error(err)
					return
				}
			}
		})
	}
	p.sees("/sessions/ changes")
	put(t, c, "/config/limits", "1", "/config/limits", "2")
	p.sees("/config/limits")

	// The longest time for which the page did not respond, in two seconds.
	pause := eval[float64](p, `new Promise(resolve => {
		const start = performance.now();
		let last = start, longest = 0;
		const step = () => {
			const now = performance.now();
			longest = Math.max(longest, now - last);
			last = now;
			if (now - start > 2000) resolve(longest); else setTimeout(step);
		};
		step();
	})`)
	t.Logf("%.0f changes a second; the longest pause of the page was %.0f ms", float64(written.Load())/time.Since(began).Seconds(), pause)
	if pause > 1500 {
		t.Errorf("the page did not respond for %.0f ms", pause)
	}
	if rows := eval[int](p, "document.querySelectorAll('.event').length"); rows > 200 {
		t.Errorf("the page has %d rows", rows)
	}
}

func TestSignIn_ShowsWhatAUserMayDo(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	put(t, cluster.Client(), "/config/colour", "blue", "/secret/key", "x")
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")
	p.sees("The cluster is healthy.")
	p.failLogIn("kim")
	p.signIn("kim")
	p.sees("kim has read-only access to this key")
	p.seesNo("secret")
	p.address("#/keys/secret/key")
	p.sees("kim does not have permission to read this key")
	p.click("Show your permissions")
	p.sees("No role of kim covers this key.")
	p.address("#/live")
	p.sees("You may not read all keys here.")
	p.click("/config/")
	p.sees("new /config/colour blue")
	p.click("kim")
	p.click("Sign out")
	p.sees("The cluster is healthy.")
}

// The session ends while a value is being edited. After a new login, the text is still there.
func TestSession_EndsWithoutLosingText(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/config/colour", "blue")
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")
	p.signIn("root")
	p.click("Edit")
	p.fill("Value", "a long text")
	if _, err := chromedp.Call(p.ctx, network.ClearBrowserCookies, cdp.Empty{}); err != nil {
		t.Fatal(err)
	}
	p.sees("Your unsaved changes are kept.")
	p.failLogIn("root")
	p.signIn("root")
	p.click("Review")
	p.click("Save")
	p.sees("Saved Undo")
	p.sees("a long text")
}

func TestAccess_CreatesRolesAndUsers(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/config/colour", "blue")
	enableAuth(t, cluster.Client())
	p := open(t, cluster.Endpoints()[0], "#/access")
	p.signIn("root")

	p.click("New role")
	p.fill("Name", "writer")
	p.fill("Key prefix", "/config/")
	eval[any](p, "void (document.querySelector('dialog select').value = 'READWRITE')")
	p.click("Create")
	p.sees("writer was created.")
	p.click("New user")
	p.fill("Name", "ben")
	p.fill("Password", "benpw")
	p.click("writer")
	p.click("Create")
	p.sees("ben was created.")

	p.click("root, settings")
	p.click("Sign out")
	p.sees("The cluster is healthy.")
	p.signIn("ben")
	p.address("#/keys/config/colour")
	p.click("Edit")
	p.sees("Review")
}

// enableAuth creates the users root, and kim, which may read /config/ and has the given roles. Their passwords are
// their names with "pw".
func enableAuth(t *testing.T, c *clientv3.Client, roles ...string) {
	t.Helper()
	for _, err := range []error{
		second(c.UserAdd(t.Context(), "root", "rootpw")), second(c.UserGrantRole(t.Context(), "root", "root")),
		second(c.RoleAdd(t.Context(), "reader")),
		second(c.RoleGrantPermission(t.Context(), "reader", "/config/", clientv3.GetPrefixRangeEnd("/config/"), clientv3.PermissionType(clientv3.PermRead))),
		second(c.UserAdd(t.Context(), "kim", "kimpw")), second(c.UserGrantRole(t.Context(), "kim", "reader")),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, role := range roles {
		if _, err := c.UserGrantRole(t.Context(), "kim", role); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := c.AuthEnable(t.Context()); err != nil {
		t.Fatal(err)
	}
}

func second[T any](_ T, err error) error { return err }

// signIn signs in with the password that enableAuth has chosen.
func (p *page) signIn(user string) {
	p.t.Helper()
	p.logIn(user, user+"pw", "!document.querySelector('input[type=password]') && !!document.querySelector('.find')")
}

// failLogIn sends a wrong password.
func (p *page) failLogIn(user string) {
	p.t.Helper()
	p.logIn(user, "wrong", "document.body.innerText.includes('Incorrect name or password.')")
}

// logIn sends a name and a password until a JavaScript expression is true: passwords take computing
// time, so a login can time out on a busy machine.
func (p *page) logIn(user, password, done string) {
	p.t.Helper()
	p.fill("Name", user)
	p.fill("Password", password)
	p.click("Sign in")
	p.await("the answer to a login", fmt.Sprintf(`(() => {
		const button = document.querySelector('form button.first');
		if (button && !button.disabled && document.body.innerText.includes('Try again.')) button.click();
		return %s;
	})()`, done))
}

// Without a quorum nothing but the page of the login is left, so it says what is wrong. The names
// of members are for users only.
func TestSignIn_WithoutQuorum_SaysHowManyMembersAreSilent(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	leader := cluster.Leader()
	enableAuth(t, cluster.Client())
	cluster.Kill((leader + 1) % 3)
	cluster.Kill((leader + 2) % 3)
	p := open(t, cluster.Endpoints()[leader], "")
	p.sees("No quorum: 2 of 3 members do not respond.")
	p.sees("kvorum doctor")
}
