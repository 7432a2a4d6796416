//go:build process && unix

package services

import (
	"slices"
	"strings"
	"time"

	"github.com/miekg/dns"

	"github.com/kvorum/kvorum/internal/testenv/wait"
	"github.com/kvorum/kvorum/test/internal/cluster"
)

func query(n cluster.User, name string, qtype uint16) *dns.Msg {
	q := new(dns.Msg).SetQuestion(name+".kvorum.internal.", qtype).SetEdns0(1232, false)
	r, _, err := (&dns.Client{Timeout: time.Minute}).Exchange(q, n.DNS())
	must(n.T(), err)
	return r
}

// resolves waits until the response code and the sorted A records of a service are want.
func resolves(n cluster.User, service, want string) {
	n.T().Helper()
	wait.For(n.T(), service+" to resolve to "+want, func() bool {
		r := query(n, service+".service", dns.TypeA)
		var got []string
		for _, rr := range r.Answer {
			got = append(got, rr.(*dns.A).A.String())
		}
		slices.Sort(got)
		return strings.TrimSpace(dns.RcodeToString[r.Rcode]+" "+strings.Join(got, " ")) == want
	})
}
