package export

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
)

// nameLabels are the labels whose values users have chosen. Only counters and gauges may have them.
var nameLabels = []string{"lock", "queue", "service", "user", "prefix", "host", "command"}

type mayNameKey struct{}

// RestrictNames makes the Handler behind next omit the names of locks, queues and the like, unless mayName accepts the
// request. That is called only if there are such names, and may block.
func RestrictNames(next http.Handler, mayName func(*http.Request) bool) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		decide := sync.OnceValue(func() bool { return mayName(r) })
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), mayNameKey{}, decide)))
	})
}

// Handler serves the metrics of a registry; see RestrictNames.
func Handler(from prometheus.Gatherer) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mayName, restricted := r.Context().Value(mayNameKey{}).(func() bool)
		promhttp.HandlerFor(prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) {
			families, err := from.Gather()
			for _, f := range families {
				if restricted && slices.ContainsFunc(f.Metric[0].Label, isName) && !mayName() {
					dropNames(f)
				}
			}
			return families, err
		}), promhttp.HandlerOpts{}).ServeHTTP(w, r)
	})
}

func isName(l *dto.LabelPair) bool { return slices.Contains(nameLabels, l.GetName()) }

// dropNames removes the labels with names, and combines the samples that then have the same labels.
func dropNames(f *dto.MetricFamily) {
	var combined []*dto.Metric
	for _, m := range f.Metric {
		m.Label = slices.DeleteFunc(m.Label, isName)
		i := slices.IndexFunc(combined, func(other *dto.Metric) bool {
			return slices.EqualFunc(m.Label, other.Label, func(a, b *dto.LabelPair) bool { return a.GetValue() == b.GetValue() })
		})
		switch {
		case i < 0:
			combined = append(combined, m)
		case m.Counter != nil:
			*combined[i].Counter.Value += m.Counter.GetValue()
		case m.Gauge != nil:
			*combined[i].Gauge.Value = combine(f.GetName(), combined[i].Gauge.GetValue(), m.Gauge.GetValue())
		}
	}
	f.Metric = combined
}

// combine returns the value on which an alert would fire for either of two gauges: the earlier deadline, the larger age
// or ratio, or else their sum.
func combine(name string, a, b float64) float64 {
	switch {
	case strings.HasSuffix(name, "_timestamp_seconds"):
		return min(a, b)
	case strings.HasSuffix(name, "_seconds"), strings.HasSuffix(name, "_ratio"):
		return max(a, b)
	}
	return a + b
}
