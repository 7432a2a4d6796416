package proxies

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	_ "github.com/kvorum/kvorum/internal/testenv"
)

func TestDefaultEndpoints(t *testing.T) {
	for _, test := range []struct{ program, variable, listen, want string }{
		{"kvorum", "https://a:2379,https://b:2379", "127.0.0.1:2379", "[https://a:2379 https://b:2379] <nil>"},
		{"kvorum", "localhost:2379", "127.0.0.1:23790", "[localhost:2379] <nil>"},
		{"kvorum", "", "127.0.0.1:23790", "[127.0.0.1:2379] <nil>"},
		{"kvorum", "", "0.0.0.0:2379", "--endpoints is required"},
		{"kvorum", "a:2379,http://localhost:23790", "127.0.0.1:23790", "where this command listens"},
		{"kvorum", "127.0.0.1:2379", "0.0.0.0:2379", "where this command listens"},
		{"etcd", "a:2379", "127.0.0.1:23790", "[127.0.0.1:2379] <nil>"},
	} {
		t.Setenv("KVORUM_ENDPOINTS", test.variable)
		got := fmt.Sprint(defaultEndpoints(&cobra.Command{Use: test.program}, test.listen))
		if !strings.Contains(got, test.want) {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}
