package clientcmd

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
	"github.com/kvorum/kvorum/internal/cli/exit"
)

func TestMember_NamedLikeAnID(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true, Name: "db1"})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	<-s.Ready() // it has published its name
	if code, stdout, stderr := runCommand("kvorum", "", "move-leader", "db1", "--endpoints="+s.ClientURLs()[0]); code != 0 || !strings.Contains(stdout, "Leadership transferred") {
		t.Errorf("%d, %s%s", code, stdout, stderr)
	}
	if code, _, _ := runCommand("kvorum", "", "member", "remove", "", "--endpoints="+s.ClientURLs()[0]); code != int(exit.BadArgs) {
		t.Errorf("an empty name: %d", code)
	}
}
