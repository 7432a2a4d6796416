package httpapi

import (
	"slices"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestWithoutPrefix_RemovesExactlyItsKeys(t *testing.T) {
	keys := []string{"", "/a", "/k", "/k/", "/k/a", "/k/b", "/k0", "/k1", "/z"}
	for _, from := range keys {
		for _, to := range append([]string{"\x00"}, keys...) {
			span := state.Span{Key: []byte(from), End: []byte(to)}
			parts := withoutPrefix([]state.Span{span}, "/k/")
			for _, key := range keys {
				got := slices.ContainsFunc(parts, func(s state.Span) bool { return s.Contains([]byte(key)) })
				if want := span.Contains([]byte(key)) && !strings.HasPrefix(key, "/k/"); got != want {
					t.Errorf("[%q, %q) without /k/ contains %q: %v", from, to, key, got)
				}
			}
		}
	}
}
