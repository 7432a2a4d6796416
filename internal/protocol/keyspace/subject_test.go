package keyspace

import (
	"strings"
	"testing"

	_ "github.com/kvorum/kvorum/internal/testenv" // isolates the tests from their caller
)

func TestTitle_NamesThePrefixOfAKey(t *testing.T) {
	for key, want := range map[string]string{
		"/kvorum/queues/mail.v2/ready/1":   "queue mail.v2",
		"/kvorum/services/web/n1":          "service web",
		"/kvorum/services/web.state/n1":    "service web (records)",
		"/kvorum/services/web.leader/1234": "service web (records)",
		"/kvorum/queues/mail":              "",
		"/kvorum/services/":                "",
		"/kvorum/locks/a/":                 "",
		"":                                 "",
	} {
		if got := SubjectTitle(SubjectPrefix(key)); got != want {
			t.Errorf("%q: %q, want %q", key, got, want)
		}
	}
	if got := SubjectTitle("/kvorum/queues/mail/ready/"); got != "" {
		t.Errorf("a part of a queue has the title %q", got)
	}
}

func FuzzPrefixOf(f *testing.F) {
	f.Add("/kvorum/queues/mail/ready/1")
	f.Add("/kvorum/services/web.state/n1")
	f.Add("/kvorum/services//")
	f.Fuzz(func(t *testing.T, key string) {
		prefix := SubjectPrefix(key)
		if !strings.HasPrefix(key, prefix) || string(SubjectPrefix([]byte(key))) != prefix || (SubjectTitle(prefix) == "") != (prefix == "") {
			t.Errorf("%q has the prefix %q with the title %q", key, prefix, SubjectTitle(prefix))
		}
	})
}
