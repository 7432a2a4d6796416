//go:build process && unix

package services

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestSync_WarnsOnceAndContinuesAtTheQuotaOfWatchers(t *testing.T) {
	testenv.Full(t)
	t.Parallel()
	server, n := startMember(t)
	server.AwaitFormat(t)
	n.run("put /shop/a 1")
	n.enableUsers(map[string][]string{"team": {"readwrite /shop/"}})
	n.run("quota set --for-user team --watchers 1 --user=root:pw")
	n.start("watch", "/shop/a", "--rev=1", "--user=team:pw", "--command-timeout=1m", "--dial-timeout=1m").prints("PUT")

	dir := t.TempDir()
	agent := n.start("sync", "/shop/", dir, "--user=team:pw", "--command-timeout=1m", "--dial-timeout=1m")
	const warning = "raise it. Until then, changes arrive up to 10s late."
	agent.prints(warning)
	for _, value := range []string{"2", "3"} {
		n.run("put /shop/a " + value + " --user=team:pw")
		awaitFile(t, dir+"/a", value)
	}
	if text := agent.text(); strings.Count(text, warning) != 1 || strings.Contains(text, "member responds") {
		t.Errorf("the log is:\n%s", text)
	}
}
