package upstream

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/connect/failover"
)

func TestLogHealth_NamesEachNewCauseAndItsRemedy(t *testing.T) {
	var log strings.Builder
	u := &Upstream{options: Options{Logger: slog.New(slog.NewTextHandler(&log, nil))}, pool: failover.NewPool(failover.Options{}, "a", "b")}
	defer u.pool.Close()
	const refused, untrusted = "dial tcp 10.0.0.1:2379: connection refused", "x509: certificate signed by unknown authority"
	for i, step := range []struct{ a, b, want string }{
		{"", "", "connected"},
		{refused, "", ""},
		{refused, refused, "Start the server"},
		{refused, strings.Replace(refused, "0.1", "0.2", 1), ""},
		{refused, untrusted, "--cacert"},
		{untrusted, refused, ""},
		{"", refused, "connected"},
		{refused, refused, "Start the server"},
	} {
		log.Reset()
		u.pool.Record(u.pool.Endpoints()[0], failover.Verdict{Problem: step.a})
		u.pool.Record(u.pool.Endpoints()[1], failover.Verdict{Problem: step.b})
		u.logHealth()
		if got := log.String(); !strings.Contains(got, step.want) || (got == "") != (step.want == "") {
			t.Errorf("step %d logs %q, want %q", i, got, step.want)
		}
	}
}
