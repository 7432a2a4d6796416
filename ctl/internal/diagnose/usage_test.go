package diagnose

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/kvorum/kvorum/internal/client/apiclient"
)

func TestJudgeUsage_NamesTheClientAndTheRemedy(t *testing.T) {
	user := func(name string) apiclient.ClientName { return apiclient.ClientName{User: name} }
	shop, teams, team := "/shop/", "/teams/", "/teams/a b/"
	many := apiclient.TopRates{Leases: 20_000, Watchers: 10_000}
	top := apiclient.Top{
		Bytes: 900 << 20, BytesMax: 1 << 30,
		Clients: []apiclient.TopClient{
			{ClientName: user("-\x1b$x"), Waiting: 3},
			{ClientName: user("root"), Waiting: 3},
			{ClientName: apiclient.ClientName{Address: "10.0.0.1"}, Waiting: 3},
			{ClientName: user("leaky"), TopRates: many, WatchersMax: 10_000},
			{ClientName: user("quiet"), Waiting: 0.5},
			{ClientName: user("suspended"), Waiting: 3, Suspended: true},
			{TopRates: many},
		},
		Prefixes: []apiclient.TopPrefix{
			{Prefix: &shop, Bytes: 600 << 20, Sender: user("leaky")},
			{Prefix: &teams, Bytes: 300 << 20},
			{Prefix: &team, Bytes: 95 << 20, BytesMax: 100 << 20},
		},
	}
	var got []string
	for _, f := range judgeUsage(top) {
		got = append(got, strings.Join(append([]string{f.ID, f.Title}, f.Commands[1:]...), "; "))
	}
	want := []string{
		`prefix-fills-store; /shop/ uses 66 % of the store; kvorum quota set "/shop/" --bytes 512MiB`,
		`prefix-fills-store; /teams/ uses 33 % of the store`,
		`prefix-quota-almost-used; The quota of /teams/a b/ is almost or fully used; ` +
			`kvorum quota set "/teams/a b/" --bytes 200MiB`,
		`client-throttled; Requests of user "-\x1b$x" are being throttled; kvorum user suspend -- $'-\033$x'`,
		`client-throttled; Requests of user root are being throttled`,
		`client-throttled; Requests of client 10.0.0.1 are being throttled`,
		`client-many-leases; There are 20000 leases of user leaky; kvorum quota set --for-user "leaky" --leases 40000`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestFitted_SharesTheScreen(t *testing.T) {
	top := fitted(apiclient.Top{Clients: make([]apiclient.TopClient, 3), Prefixes: make([]apiclient.TopPrefix, 20)}, 24)
	var text strings.Builder
	topOptions{}.write(&text, top)
	if lines := strings.Count(text.String(), "\n"); lines != 23 || len(top.Clients) != 3 {
		t.Errorf("%d lines, %d clients", lines, len(top.Clients))
	}
}
