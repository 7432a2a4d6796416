//go:build process

package coord

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestFolderPoll_TakesPartInRollouts(t *testing.T) {
	testenv.Full(t)
	root, _ := shared(t)
	ann := root.as("ann").proxy()
	apply := func(colour string) string {
		file := filepath.Join(t.TempDir(), "c.yaml")
		if err := os.WriteFile(file, []byte("colour: "+colour), 0o600); err != nil {
			t.Fatal(err)
		}
		return "kvorum apply " + file + " /c/ --yes --message " + colour
	}
	const poll = "POST folder?prefix=/c/&machine=web1&tag=canary&version="
	ann.run(apply("blue"))
	version := ann.expect(poll, 200, `"release":1,"candidate":false,"keys":{"colour":"blue"}`).field("version")
	ann.expect(poll+version+"&wait=0", 200, "blue")

	rollout := ann.start(apply("red") + " --stages tag=canary:1h,100%")
	version = ann.expect(poll+version, 200, `"candidate":true,"keys":{"colour":"red"}`).field("version")
	ann.expect("GET folder?prefix=/c/", 200, "blue")
	ann.expect("GET releases?prefix=/c/", 200, `"status":"running".*"machine":"web1"`)
	ann.expect("POST releases/rollback?prefix=/c/&to=1", 409, "")
	ann.expect(poll+version+"&error=too+bright", 200, `"candidate":false,"keys":{"colour":"blue"}`)
	rollout.ends(1, "too bright")
	ann.expect("POST releases/abort?prefix=/c/", 409, "no rollout")

	ann.run(apply("green"))
	ann.expect("GET releases/diff?prefix=/c/&to=1", 200, `"keys":1`)
	ann.expect("POST releases/rollback?prefix=/c/&current=1", 409, "is now 3")
	ann.expect("POST releases/rollback?prefix=/c/&current=3", 200, `"author":"ann"`)
	ann.expect("GET folder?prefix=/c/", 200, "blue")
	ann.expect("GET releases/folders", 200, `{"folder":"/c/","abandoned":false,"current":4,"failed":1}`) // web1 has not polled again
	ann.expect("GET releases/owner?key=/c/sub/key", 200, `{"folder":"/c/","permitted":true}`)
	ann.send("POST releases/edit?prefix=/c/", `{"key":"L2MvY29sb3Vy","revision":1,"message":"stale"}`, 409, "changed concurrently")
	ann.send("POST releases/edit?prefix=/c/", `{"key":"L2Q=","message":"elsewhere"}`, 400, "below the folder")

	// The record of a rollout whose publisher has disappeared.
	root.send("PUT kv?key=/kvorum/releases//c/.release/log/0000000005", `{"number":5,"status":"running"}`, 200, "")
	ann.expect("GET findings", 200, "release-interrupted")
	stranger := root.as("m\x1b[2Jon")
	stranger.expect("GET releases/folders", 200, `"folders":\[\]`)
	stranger.expect("GET releases/owner?key=/c/colour", 403, "")
	for _, request := range []string{"GET releases", "GET releases/diff", "POST releases/rollback", "POST releases/abort"} {
		stranger.expect(request+"?prefix=/c/", 403, "--releases")
	}
}
