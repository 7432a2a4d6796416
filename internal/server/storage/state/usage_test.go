package state_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestTopLevelUsage_KeepsTheLargestPrefixes(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	puts := []state.Command{sizedPut("flat", 1), sizedPut("/zebra/a", 1000), sizedPut("/zebra/b", 1000)}
	for i := range 2500 {
		puts = append(puts, sizedPut(fmt.Sprintf("/%04d/a", i), 1))
	}
	m.mustApply(t, puts...)
	all, err := m.View().TopLevelUsage(func() error { return nil })
	if err != nil || len(all) != 1001 {
		t.Fatal(len(all), err)
	}
	zebra := slices.IndexFunc(all, func(u state.PrefixUsage) bool { return u.Prefix == "/zebra/" })
	if rest := all[1000]; zebra != 999 || all[zebra].Keys != 2 || rest.Prefix != "" || rest.Keys != 1+2500-999 {
		t.Errorf("/zebra/ is at %d; the rest is %+v", zebra, rest)
	}
}

func TestUsagePrefix(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	for _, prefix := range []string{"/s", "/teams/a/", "flat:"} {
		m.mustApply(t, administer(state.Quota{Prefix: prefix, Keys: 1}.Request()))
	}
	for key, want := range map[string]string{
		"": "", "/": "", "/a": "", "a/b/c": "a/", "/shop/a": "/shop/", "flat:1": "flat:",
		"/teams/a": "/teams/", "/teams/a/": "/teams/a/", "/teams/a/b": "/teams/a/", "/teams/b/c": "/teams/",
	} {
		if got := m.View().UsagePrefix([]byte(key)); string(got) != want {
			t.Errorf("%q: %q, want %q", key, got, want)
		}
	}
}

func TestSubjectUsage_CountsQueuesAndServicesWithoutAQuota(t *testing.T) {
	m := newTestMachineWithFormat(t, state.Format, false)
	m.mustApply(t, administer(state.Quota{Prefix: "/kvorum/queues/shop-", Keys: 9}.Request()))
	for key, prefix := range map[string]string{
		"/kvorum/queues/mail/a":          "/kvorum/queues/mail/",
		"/kvorum/queues/mail/b":          "/kvorum/queues/mail/",
		"/kvorum/queues/shop-orders/a":   "/kvorum/queues/shop-",
		"/kvorum/services/web/a":         "/kvorum/services/web/",
		"/kvorum/services/web.state/a":   "/kvorum/services/web.",
		"/kvorum/services/web.drained/a": "/kvorum/services/web.",
		"/kvorum/locks/a":                "/kvorum/",
	} {
		m.mustApply(t, sizedPut(key, 1))
		if got := m.View().UsagePrefix([]byte(key)); string(got) != prefix {
			t.Errorf("%q counts for %q, want %q", key, got, prefix)
		}
	}
	all, err := m.View().SubjectUsage(func() error { return nil })
	var got []string
	for _, u := range all {
		got = append(got, fmt.Sprint(u.Prefix, " ", u.Keys))
	}
	want := []string{"/kvorum/queues/mail/ 2", "/kvorum/services/web. 2", "/kvorum/services/web/ 1"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, want %q: %v", got, want, err)
	}
}
