package failover

import (
	"slices"
	"strings"

	"github.com/kvorum/kvorum/internal/protocol/fault"
)

// remedies are in the order of their precedence. gRPC and the proxy's checks keep only the text of an error, so that identifies
// the cause.
var remedies = []struct {
	signs []string
	text  string
}{
	{[]string{"unknown authority"},
		"Trust the cluster's current CA with --cacert. After a restore without authority.pem, the cluster has a new one."},
	{[]string{"remote error: tls:"},
		"A member rejects this client's certificate, or requires one. Its log has the reason; check --cert and --key."},
	{[]string{"x509:"}, "A member's certificate is not valid for this client. Check the names in --endpoints, and this machine's clock."},
	{[]string{"does not look like a TLS handshake", "error reading server preface"},
		"Check that the endpoints are client ports, and that they use https if and only if the members do."},
	{[]string{"no such host", "produced zero addresses", "there are no endpoints"}, "Check the names in --endpoints, and this machine's DNS."},
	{[]string{"connection refused"}, "Start the server, or correct --endpoints."},
	{[]string{"no route to host", "network is unreachable", "i/o timeout"}, "Check the network and the firewalls between this machine and the members."},
	{[]string{"another cluster", "different clusters"}, "List only the members of one cluster in --endpoints."},
	{[]string{fault.Corrupt.Text, "superseded"},
		`If another cluster has replaced this one with "kvorum follow promote", connect to it. Otherwise run "kvorum alarm list".`},
	{[]string{"this cluster follows", "still copying"},
		`This is a standby cluster. Connect to its source, or promote it with "kvorum follow promote".`},
	{[]string{fault.LearnerUnsupported.Text, fault.Recovering.Text, fault.ReplicaStale.Text},
		"The member is catching up. Wait for it, or add the other members to --endpoints."},
	{[]string{fault.TooManyRequests.Text}, `The cluster is overloaded. "kvorum top" shows its busiest clients.`},
}

// OutageRemedy returns what an operator can do about the cause of an outage, which is the text of an error.
func OutageRemedy(cause string) string {
	for _, r := range remedies {
		if slices.ContainsFunc(r.signs, func(sign string) bool { return strings.Contains(cause, sign) }) {
			return r.text
		}
	}
	return `The cluster may have no quorum. "kvorum doctor" names the members that are down.`
}
