package export

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

func TestRestrictNames_LeavesTotalsAndExtremes(t *testing.T) {
	r := new(metric.Registry)
	jobs := r.Gauges("jobs", "Jobs.", "queue", "state")
	ages, expiries := r.Gauges("age_seconds", "Age.", "queue"), r.Gauges("expiry_timestamp_seconds", "Expiry.", "user")
	calls := r.Counters("calls_total", "Calls.", "lock")
	for i, name := range []string{"secret1", "secret2", "secret3"} {
		jobs.With(name, "waiting").Set(2)
		jobs.With(name, "dead").Set(1)
		ages.With(name).Set(int64(10 + i))
		expiries.With(name).Set(int64(20 + i))
		calls.With(name).Inc()
	}
	scrape := func(mayName bool) string {
		w := httptest.NewRecorder()
		h := RestrictNames(Handler(NewExposition(r)), func(*http.Request) bool { return mayName })
		h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		return w.Body.String()
	}
	text := scrape(false)
	for _, want := range []string{
		`jobs{state="waiting"} 6`, `jobs{state="dead"} 3`, "age_seconds 12", "expiry_timestamp_seconds 20", "calls_total 3",
	} {
		if !strings.Contains(text, "\n"+want+"\n") {
			t.Errorf("%q is missing", want)
		}
	}
	if strings.Contains(text, "secret") {
		t.Errorf("a name remains:\n%s", text)
	}
	if !strings.Contains(scrape(true), `jobs{queue="secret2",state="waiting"} 2`) {
		t.Error("a permitted caller sees no names")
	}
}
