package failover

import (
	"errors"
	"testing"
)

func TestCauses_AreNewOnceInAnOutage(t *testing.T) {
	var c OutageCauses
	for range 2 {
		for _, attempt := range []struct {
			text string
			want bool
		}{
			{"dial tcp 10.0.0.1:2379: connection refused", true},
			{"x509: certificate has expired: current time 2027-01-01T10:00:00Z", true},
			{"dial tcp 10.0.0.22:2379: connection refused", false},
			{"x509: certificate has expired: current time 2027-01-01T10:00:01Z", false},
			{"x509: certificate signed by unknown authority", true},
		} {
			if got := c.Add(errors.New(attempt.text)); got != attempt.want {
				t.Errorf("%q is new: %v", attempt.text, got)
			}
		}
		if first, second := c.End(), c.End(); !first || second {
			t.Errorf("End returned %v, then %v", first, second)
		}
	}
}
