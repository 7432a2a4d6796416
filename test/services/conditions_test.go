//go:build process

package services

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
)

func TestKeys_HonorConditions(t *testing.T) {
	t.Parallel()
	_, member := startMember(t)
	for _, n := range []node{member, member.startProxy("--namespace=/team/")} {
		const get, put, remove = "GET kv?key=a", "PUT kv?key=a", "DELETE kv?key=a"
		n.with("If-Match", "*").want(put, "x", 412, "does not exist")
		n.with("If-Match", `"0"`).want(put, "x", 412, "does not exist")
		old := n.with("If-None-Match", "*").want(put, "1", 200, "").Header.Get("ETag")
		tag := n.with("If-Match", `"a,b", `+old).want(put, "2", 200, "").Header.Get("ETag")
		for _, write := range []string{put, remove} {
			n.with("If-None-Match", "*").want(write, "", 412, "has the ETag")
			n.with("If-Match", old).want(write, "", 412, "has the ETag")
			n.with("If-Match", "W/"+tag).want(write, "", 412, "has the ETag")
			n.with("If-None-Match", strings.Trim(tag, `"`)).want(write, "", 400, "quotes")
			n.with("If-Match", "").want(write, "", 400, "quotes")
		}
		n.with("If-Match", old).want(get, "", 412, "")
		n.with("If-None-Match", "W/"+tag).want(get, "", 304, "")
		if got := n.with("If-None-Match", old).want(get, "", 200, "2").Header.Get("ETag"); got != tag {
			t.Errorf("the get returns the ETag %s, and the put %s", got, tag)
		}

		var swaps sync.WaitGroup
		var won atomic.Int64
		for i := range 8 {
			swaps.Go(func() {
				if n.with("If-Match", tag).send(put, fmt.Sprint(i)).Status == http.StatusOK {
					won.Add(1)
				}
			})
		}
		swaps.Wait()
		if won.Load() != 1 {
			t.Errorf("%d concurrent swaps have succeeded", won.Load())
		}
		n.with("If-Match", "*").want(remove, "", 200, `"deleted":true`)
	}
}
