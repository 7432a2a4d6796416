package kv

import (
	"strings"
	"testing"

	"github.com/kvorum/kvorum"
)

func TestNoSuchKey(t *testing.T) {
	s, err := kvorum.Start(t.Context(), kvorum.Config{Temporary: true})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	c := s.Client()
	for key, want := range map[string]string{"/config": `1 key begins with it: add --prefix`, "/confg": `There is no key "/confg".`} {
		if _, err := c.Put(t.Context(), "/config/x", "1"); err != nil {
			t.Fatal(err)
		}
		if got := noSuchKey(t.Context(), c, key); !strings.Contains(got, want) {
			t.Errorf("%s: %s", key, got)
		}
	}
}
