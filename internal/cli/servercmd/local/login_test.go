package local

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/system/datadir"
)

func TestSecureEndpoints_IncludeTheMemberAndAllHaveTLS(t *testing.T) {
	const withHost = "https://10.0.0.1:2379 http://localhost:2379"
	for _, tt := range []struct{ listen, endpoints, want string }{
		{withHost, "127.0.0.1:2379", "https://10.0.0.1:2379"},
		{withHost, "http://localhost:2379 https://10.0.0.1:2379", "https://10.0.0.1:2379"},
		{withHost, "127.0.0.1:23790", ""},
		{withHost, "127.0.0.1:2379 10.0.0.2:2379", ""},
		{withHost, "https://10.0.0.2:2379 https://10.0.0.1:2379", "https://10.0.0.1:2379 https://10.0.0.2:2379"},
		{withHost, "https://10.0.0.2:2379", ""},
		{withHost, "", ""},
		{"https://0.0.0.0:2379", "127.0.0.2:2379", "https://127.0.0.1:2379"},
		{"https://0.0.0.0:2379", "https://192.0.2.9:2379", ""},
		{"https://[::]:2379", "[::1]:2379", "https://127.0.0.1:2379"},
		{"http://127.0.0.1:2379", "127.0.0.1:2379", ""},
		{"", "127.0.0.1:2379", ""},
	} {
		if got := strings.Join(secureEndpoints(strings.Fields(tt.listen), strings.Fields(tt.endpoints)), " "); got != tt.want {
			t.Errorf("%+v: got %q", tt, got)
		}
	}
}

func TestLoginMember_IgnoresAStoppedMember(t *testing.T) {
	dir := t.TempDir()
	for name, text := range map[string]string{datadir.LocalLogin: "https://127.0.0.1:1\n", "LOCK": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, secure := loginMemberAmong([]string{dir}, []string{"127.0.0.1:1"}); secure != nil {
		t.Error("it is selected")
	}
}
