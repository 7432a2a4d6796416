// Package browser tests the web console in Chromium, against real clusters.
package browser

import (
	"fmt"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/kvorumtest"
)

// put writes keys and returns the last revision.
func put(t *testing.T, c *clientv3.Client, pairs ...string) int64 {
	t.Helper()
	revision := int64(0)
	for i := 0; i < len(pairs); i += 2 {
		r, err := c.Put(t.Context(), pairs[i], pairs[i+1])
		if err != nil {
			t.Fatal(err)
		}
		revision = r.Header.Revision
	}
	return revision
}

// value returns a value and the number of times that it was written.
func value(t *testing.T, c *clientv3.Client, key string) (string, int64) {
	t.Helper()
	r, err := c.Get(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	if len(r.Kvs) == 0 {
		return "", 0
	}
	return string(r.Kvs[0].Value), r.Kvs[0].Version
}

func expect(t *testing.T, c *clientv3.Client, key, want string, wantVersion int64) {
	t.Helper()
	if got, version := value(t, c, key); got != want || version != wantVersion {
		t.Errorf("%s is %q in version %d, want %q in version %d", key, got, version, want, wantVersion)
	}
}

func TestEdit_MergesAConflictAndCanBeUndone(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	c := cluster.Client()
	put(t, c, "/config/limits.json", `{"perMinute":120,"id":9007199254740993,"burst":20}`)
	p := open(t, cluster.Endpoints()[0], "#/keys/config/limits.json")

	p.click("Edit")
	p.fill("Value", "{\n  \"perMinute\": 240,\n  \"id\": 9007199254740993,\n  \"burst\": 20\n}")
	p.click("Review")
	p.sees("Save this?")
	put(t, c, "/config/limits.json", `{"perMinute":120,"id":9007199254740993,"burst":60}`)
	p.click("Save")
	p.sees("changed this key while you were editing")
	expect(t, c, "/config/limits.json", `{"perMinute":120,"id":9007199254740993,"burst":60}`, 2)

	p.click("Merge both")
	p.click("Save")
	p.sees("Saved Undo")
	expect(t, c, "/config/limits.json", `{"perMinute":240,"id":9007199254740993,"burst":60}`, 3)

	p.click("Undo")
	p.sees("Undone")
	expect(t, c, "/config/limits.json", `{"perMinute":120,"id":9007199254740993,"burst":60}`, 4)
}

// Whatever differs can be seen before it is saved.
func TestReview_ShowsEveryDifference(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	lines := make([]string, 6000)
	for i := range lines {
		lines[i] = fmt.Sprint(i + 1)
	}
	long := strings.Join(lines, "\n")
	for i, test := range []struct{ before, after, shown string }{
		{"secret", "secret \n", "secret· 2 line break at the end"},
		{long, "0\n" + strings.Replace(long, "\n5900\n", "\n5900th\n", 1), "5900th"},
	} {
		key := fmt.Sprint("/config/", i)
		put(t, cluster.Client(), key, test.before)
		p := open(t, cluster.Endpoints()[0], "#/keys"+key+"?view=edit")
		p.paste("Value", test.after)
		p.click("Review")
		p.sees(test.shown)
		p.click("Save")
		p.sees("Saved Undo")
		expect(t, cluster.Client(), key, test.after, 2)
	}
}

// The leader dies while a change is being saved: the page repeats the request until there is a new
// one, and the key changes once.
func TestSave_WithoutALeader_ChangesTheKeyOnce(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	put(t, cluster.Client(), "/config/colour", "blue")
	leader := cluster.Leader()
	p := open(t, cluster.Endpoints()[(leader+1)%3], "#/keys/config/colour")

	p.click("Edit")
	p.fill("Value", "green")
	p.click("Review")
	p.sees("Save this?")
	cluster.Kill(leader)
	p.click("Save")
	p.sees("Saved Undo")
	expect(t, cluster.Client(), "/config/colour", "green", 2)
}

// Only the leader is left when a change is saved. It has the change in its log, and commits it once
// another member is back. Saving again then finds the page's own change, not that of another client.
func TestSave_WithoutQuorum_KeepsTheText(t *testing.T) {
	for name, test := range map[string]struct {
		text    string
		version int64
	}{
		"same text":    {"a long text", 2},
		"changed text": {"a longer text", 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := kvorumtest.Start(t, 3)
			put(t, cluster.Client(), "/config/colour", "blue")
			leader := cluster.Leader()
			p := open(t, cluster.Endpoints()[leader], "#/keys/config/colour")

			p.click("Edit")
			p.fill("Value", "a long text")
			p.click("Review")
			p.sees("Save this?")
			cluster.Kill((leader + 1) % 3)
			cluster.Kill((leader + 2) % 3)
			p.click("Save")
			p.sees("No quorum. Your text is still here")

			cluster.Restart((leader + 1) % 3)
			p.seesNo("No quorum. Nothing can be written.")
			p.click("Back")
			p.fill("Value", test.text)
			p.click("Review")
			p.click("Save")
			p.sees("Saved Undo")
			expect(t, cluster.Client(), "/config/colour", test.text, test.version)
		})
	}
}

// The member that serves the page dies. What was typed stays, and can be saved afterwards.
func TestSave_WithoutAConnection_KeepsTheText(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	put(t, cluster.Client(), "/config/colour", "blue")
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")

	p.click("Edit")
	p.fill("Value", "a long text")
	cluster.Kill(0)
	p.sees("is no longer responding")
	p.sees("Continue at m")
	cluster.Restart(0)
	p.seesNo("is no longer responding")
	p.click("Review")
	p.click("Save")
	p.sees("Saved Undo")
	expect(t, cluster.Client(), "/config/colour", "a long text", 2)
}

func TestBringBack_UndoesADeploymentInAFolder(t *testing.T) {
	cluster := kvorumtest.Start(t, 3)
	c := cluster.Client()
	before := put(t, c, "/config/a", "1", "/config/b", "1", "/other", "1")
	put(t, c, "/config/a", "2", "/config/new", "2", "/other", "2")
	if _, err := c.Delete(t.Context(), "/config/b"); err != nil {
		t.Fatal(err)
	}
	lease, err := c.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(t.Context(), "/config/leased", "x", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}

	p := open(t, cluster.Endpoints()[0], fmt.Sprintf("#/keys/config/?rev=%d", before))
	p.click("Restore this folder")
	p.sees("3 keys will change")
	p.sees("1 key with a lease or TTL skipped")
	p.click("Restore")
	p.sees("Restored /config/ as of")
	expect(t, c, "/config/a", "1", 3)
	expect(t, c, "/config/b", "1", 1)
	expect(t, c, "/config/new", "", 0)
	expect(t, c, "/config/leased", "x", 1)
	expect(t, c, "/other", "2", 2)

	p.click("Undo")
	p.sees("3 changes undone")
	expect(t, c, "/config/a", "2", 4)
	expect(t, c, "/config/b", "", 0)
	expect(t, c, "/config/new", "2", 1)
}

func TestBringBack_ShowsTheCommandForTheWholeStore(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	before := put(t, cluster.Client(), "a", "1")
	put(t, cluster.Client(), "a", "2")
	p := open(t, cluster.Endpoints()[0], fmt.Sprintf("#/keys?rev=%d", before))
	p.click("Restore this folder")
	p.sees(fmt.Sprintf(`restore-prefix "" --all-keys --at=%d`, before))
}

func TestHistory_RestoresAVersion(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/config/colour", "blue", "/config/colour", "green", "/config/colour", "red")
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour?view=history")
	p.sees("Current version")
	eval[any](p, "void document.querySelectorAll('.timeline a')[2].click()")
	p.click("Restore")
	p.sees("Restore this version?")
	expect(t, c, "/config/colour", "red", 3)
	p.click("Restore it")
	p.sees("Restored")
	expect(t, c, "/config/colour", "blue", 4)

	p.await("the new version in the list", "document.querySelectorAll('.timeline a').length === 4")
	p.click("Dismiss")
	p.click("Undo this change")
	p.click("Undo it")
	p.sees("Restored")
	expect(t, c, "/config/colour", "red", 5)

	// An address may name an old version.
	revision := put(t, c, "/counter", "the old version")
	for i := range 60 {
		put(t, c, "/counter", fmt.Sprint(i))
	}
	p.address(fmt.Sprintf("#/keys/counter?view=history&at=%d", revision))
	p.sees("the old version")
}

func TestNewKey_KeepsTheTextAndOverwritesNothing(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/config/colour", "blue")
	p := open(t, cluster.Endpoints()[0], "#/keys/config/?new=1")
	p.fill("Key", "/config/colour")
	p.sees("This key exists.")
	p.fill("Value", "a long text")
	p.click("Close")
	p.click("New key")
	p.fill("Key", "/config/size")
	p.click("Create")
	p.sees("Created /config/size")
	expect(t, c, "/config/size", "a long text", 1)
	expect(t, c, "/config/colour", "blue", 1)
}

func TestFind_CompletesPathsAndSearches(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/config/checkout/limits.json", "1", "/config/colour", "blue", "/flags/x", "the limits of it")
	p := open(t, cluster.Endpoints()[0], "#/overview")
	p.click("Find a key")
	p.fill("A path", "/config/ch")
	p.click("/config/checkout/")
	p.sees("1 key below /config/checkout/")
	p.click("Find a key")
	p.fill("A path", "limits")
	p.click("Search for")
	p.sees("2 matches in 3 keys")
	p.click("Find a key")
	p.fill("A path", "flag")
	p.click("/flags/")
	p.sees("1 key below /flags/")
	p.click("Find a key")
	p.fill("A path", "/no such key")
	p.click("Search for")
	p.sees("0 matches in 3 keys")
}

func TestDelete_AsksForTheNumberAndCanBeUndone(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	for i := range 12 {
		put(t, c, fmt.Sprintf("/old/%02d", i), fmt.Sprint(i))
	}
	p := open(t, cluster.Endpoints()[0], "#/keys/old/")
	p.click("Folder")
	p.click("Delete")
	p.sees("Delete 12 keys?")
	p.fill("To confirm", "12")
	p.click("Delete")
	p.sees("Deleted 12 keys")
	if r, err := c.Get(t.Context(), "/old/", clientv3.WithPrefix()); err != nil || len(r.Kvs) != 0 {
		t.Fatalf("%v keys are left, %v", r, err)
	}
	p.click("Undo")
	p.sees("Restored 12 keys")
	expect(t, c, "/old/11", "11", 1)
}

// Keys and values are hostile input. They are shown as text, also if they are not text.
func TestKeys_AreShownAsText(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(),
		"/odd/<img src=x onerror=document.title='harmed'>", "<script>document.title='harmed'</script>",
		"/odd/\u202egnp.exe", "a\x1b[31m b\u200bc",
		"/odd/\xff\xfe", "\x00\x01\xff",
		"/odd//double", "x",
		"colour", "blue",
		"/odd/long", strings.Repeat("x", 1<<20+1))
	p := open(t, cluster.Endpoints()[0], "#/keys/odd/")
	for _, text := range []string{"<img src=x onerror=", "<script>document.title='harmed'</script>", `\u{202e}gnp.exe`, `\xff\xfe`} {
		p.sees(text)
	}
	p.click(`\u{202e}gnp.exe`)
	p.sees(`a\x1b[31m b\u{200b}c`)
	p.click(`\xff\xfe`)
	p.sees("00 01 ff")
	p.click("/") // the folder with an empty name
	p.sees("double")
	p.click("top")
	p.click("colour")
	p.sees("blue")
	p.address("#/keys/odd/long")
	p.sees("The value is large: 1.0 MiB")
	p.click("Load it")
	p.sees("more characters")
	if title := eval[string](p, "document.title"); strings.Contains(title, "harmed") {
		t.Error("a script in a value was executed")
	}
}

// A folder is moved, exported and imported as a user would do it.
func TestFolder_IsMovedExportedAndImported(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/config/db/host", "10.0.0.1", "/config/db/port", "5432", "/config/colour", "blue", "/new/colour", "red")
	p := open(t, cluster.Endpoints()[0], "#/keys/config/")
	p.sees("3 keys below /config/")
	p.click("Folder")
	p.click("Move or rename")
	p.fill("New name", "/config/inner/")
	p.sees("One folder contains the other.")
	p.fill("New name", "/new/")
	p.click("Review")
	p.sees("3 keys will change")
	p.sees("red blue")
	p.click("Overwrite 1 marked key")
	p.click("Move")
	p.sees("Moved 3 keys.")
	p.sees("3 keys below /new/")
	expect(t, c, "/new/colour", "blue", 2)
	expect(t, c, "/new/db/port", "5432", 1)
	expect(t, c, "/config/db/port", "", 0)
	p.click("Undo")
	p.sees("The move was undone")
	p.sees("3 keys below /config/")
	expect(t, c, "/new/colour", "red", 3)
	expect(t, c, "/new/db/port", "", 0)
	expect(t, c, "/config/db/port", "5432", 1)

	p.address("#/keys/config/")
	p.sees("3 keys below /config/")
	p.click("Folder")
	p.click("Import")
	p.fill("Document", `{"db": {"port": 6432}, "id": 9007199254740993}`)
	p.click("Review")
	p.sees("2 keys will change")
	p.click("Import")
	p.sees("2 changes written")
	expect(t, c, "/config/db/port", "6432", 2)
	expect(t, c, "/config/id", "9007199254740993", 1)

	p.click("Folder")
	p.click("Import")
	p.fill("Document", "db:\n  port: !secret x")
	p.click("Review")
	p.sees("line 2: YAML reads text that begins with !")
	p.fill("Document", "db:\n  port: 7432\nmotd: |\n  two\n  lines")
	p.click("Review")
	p.sees("2 keys will change")
	p.click("Import")
	wait.For(t, "the import", func() bool { // the message of the previous one may still be visible
		_, version := value(t, c, "/config/motd")
		return version > 0
	})
	p.seesNo("2 keys will change")
	p.sees("2 changes written")
	expect(t, c, "/config/db/port", "7432", 3)
	expect(t, c, "/config/motd", "two\nlines", 1)

	p.click("Folder")
	p.click("Select keys")
	for _, name := range []string{"colour", "db/host"} {
		p.await("the row of "+name, fmt.Sprintf(`(e => !!e && (e.click(), true))(
			[...document.querySelectorAll('.folder [role=option]')].find(e => e.querySelector('.name')?.textContent === %s))`, quote(name)))
	}
	p.sees("2 keys selected")
	p.click("Delete")
	p.sees("Delete 2 keys?")
	p.click("Delete")
	p.sees("Deleted 2 keys")
	expect(t, c, "/config/colour", "", 0)
	expect(t, c, "/config/id", "9007199254740993", 1)
}

func TestImport_ReplacesListsAndMarksStaleKeys(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	exported := put(t, c, "/web/servers/0", "a", "/web/servers/1", "b", "/web/host", "old")
	put(t, c, "/web/host", "hotfix")
	p := open(t, cluster.Endpoints()[0], "#/keys/web/")
	review := func(document string) {
		p.click("Folder")
		p.click("Import")
		p.fill("Document", document)
		p.click("Review")
	}
	review("servers: [c]")
	p.sees("/web/servers/1 is deleted")
	put(t, c, "/web/servers/0", "meanwhile")
	p.click("Import")
	p.sees("A key has just changed. Nothing was written.")
	p.sees("meanwhile c")
	p.click("Import")
	p.sees("2 changes written")
	expect(t, c, "/web/servers/1", "", 0)

	review(fmt.Sprintf("revision: %d\nkeys: {host: old}", exported))
	p.sees("Changed since the export")
	p.await("a disabled button", "[...document.querySelectorAll('dialog[open] .first')].at(-1).disabled")
	p.click("Overwrite 1 marked key")
	p.click("Import")
	p.sees("1 change written")
	expect(t, c, "/web/host", "old", 3)

	eval[any](p, "void (URL.createObjectURL = blob => (blob.text().then(text => (window.saved = text)), '#/keys/web/'))")
	p.click("Folder")
	p.click("Export")
	p.click("Nested")
	p.click("Download")
	p.await("the nested export", `window.saved === 'host: old\nservers:\n  - c\n'`)

	// The dialog stays, and names each key whose type is a guess.
	put(t, c, "/web/python", "3.10")
	p.click("Folder")
	p.click("Export")
	p.click("Nested")
	p.sees("a nested document guesses them")
	p.click("Download")
	p.sees(`but may have been text: "python"`)
	p.click("Nested")
	p.click("Download")
	p.await("the flat export", `window.saved.includes('python: "3.10"')`)
}

func TestSave_WarnsOfInvalidSyntax(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/app/application.yml", "a: 1")
	p := open(t, cluster.Endpoints()[0], "#/keys/app/application.yml?view=edit")
	p.fill("Value", "a: 1\n b: 2")
	p.click("Review")
	p.sees("Syntax error: not YAML: line 2")
	p.click("Save")
	p.sees("Saved Undo")

	p = open(t, cluster.Endpoints()[0], "#/keys/app/?new=1")
	p.fill("Key", "/app/limits.json")
	p.fill("Value", "{")
	p.click("Create")
	p.sees("Syntax error: line 1: not JSON")
	expect(t, c, "/app/limits.json", "", 0)
	p.click("Create anyway")
	p.sees("Created /app/limits.json")
}

// More keys than one transaction deletes.
func TestDelete_LargeFolder(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	c := cluster.Client()
	put(t, c, "/many", "x", "/many0", "x")
	const keys = 20_100
	for i := 0; i < keys; i += 100 {
		var ops []clientv3.Op
		for k := i; k < i+100; k++ {
			ops = append(ops, clientv3.OpPut(fmt.Sprintf("/many/%05d", k), ""))
		}
		if _, err := c.Txn(t.Context()).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
	p := open(t, cluster.Endpoints()[0], "#/keys/many/")
	p.sees("20,100 keys below /many/")
	p.click("Folder")
	p.click("Delete")
	p.fill("To confirm", fmt.Sprint(keys))
	p.click("Delete")
	p.sees("Deleted 20,100 keys")
	if r, err := c.Get(t.Context(), "/many", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || r.Count != 2 {
		t.Errorf("%v keys are left, %v", r, err)
	}
}

func TestSave_OutOfSpace_KeepsTheText(t *testing.T) {
	cluster := kvorumtest.Start(t, 1, "--quota-backend-bytes=4MiB")
	c := cluster.Client()
	put(t, c, "/config/colour", "blue")
	for i := range 100 {
		if _, err := c.Put(t.Context(), fmt.Sprint("/large/", i), strings.Repeat(fmt.Sprint(i, " "), 200_000)); err != nil {
			break
		}
	}
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")
	p.sees("Out of space. Writes are rejected.")
	p.click("Edit")
	p.fill("Value", "a long text")
	p.click("Review")
	p.click("Save")
	p.sees("The store is out of space: nothing was changed.")
	p.sees("a long text")

	p.address("#/keys/large/")
	p.click("Folder")
	p.click("Delete")
	p.click("Delete")
	p.sees("Deleted")
}

func TestReadOnlyConsole(t *testing.T) {
	cluster := kvorumtest.Start(t, 1, "--console=readonly")
	put(t, cluster.Client(), "/config/colour", "blue")
	p := open(t, cluster.Endpoints()[0], "#/keys/config/colour")
	p.sees("This console has read-only access to this key")
	p.address("#/live")
	p.sees("new /config/colour blue")
	put(t, cluster.Client(), "/config/colour", "green")
	p.sees("blue green")
}

func TestKeys_OpensTheFoldersRatherThanTheLocks(t *testing.T) {
	cluster := kvorumtest.Start(t, 1)
	put(t, cluster.Client(), "/config/colour", "blue", "shop-cron/1", "")
	p := open(t, cluster.Endpoints()[0], "#/keys")
	p.await("the folder /", `location.hash === '#/keys/'`)
	p.sees("config/colour")
	p.seesNo("shop-cron/1")
	p.click("top")
	p.sees("shop-cron/1")
}
