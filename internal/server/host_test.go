package server

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestHostWaiter(t *testing.T) {
	const never = time.Hour
	for name, tt := range map[string]struct {
		recorded string
		returns  time.Duration // when the machine gets the recorded address
		sources  []string
		want     string // the address, or a part of the error
		after    time.Duration
	}{
		"present":                {"10.0.0.2", 0, []string{"10.0.1.2"}, "10.0.0.2", 0},
		"late":                   {"10.0.0.2", 4 * time.Second, []string{"10.0.1.2"}, "10.0.0.2", 4 * time.Second},
		"later than the wait":    {"10.0.0.2", time.Minute, []string{"203.0.113.2"}, "10.0.0.2", time.Minute},
		"moved":                  {"10.0.0.2", never, []string{"203.0.113.2", "10.0.1.2"}, "10.0.1.2", hostWait},
		"moved in public":        {"203.0.113.1", never, []string{"203.0.113.2"}, "203.0.113.2", hostWait},
		"only a public address":  {"100.64.0.2", never, []string{"203.0.113.2"}, "to the public 203.0.113.2", hostTimeout},
		"no member within reach": {"10.0.0.2", never, nil, "reaches no other member", hostTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				got, err := hostWaiter{
					recorded: tt.recorded, log: discardLog, sources: func() []string { return tt.sources },
					isLocal: func(string) bool { return time.Since(began) >= tt.returns },
				}.await(t.Context())
				matches := got == tt.want || (err != nil && tt.after == hostTimeout && strings.Contains(err.Error(), tt.want))
				if !matches || time.Since(began) != tt.after {
					t.Errorf("got %q, %v after %v", got, err, time.Since(began))
				}
			})
		})
	}
}
