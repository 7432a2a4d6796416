// Package export serves the metrics of a process in the formats of Prometheus, and its profiles.
package export

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/kvorum/kvorum/internal/monitoring/metric"
)

// NewExposition returns a registry of Prometheus with the metrics of r, of the Go runtime and
// of the process.
func NewExposition(r *metric.Registry) *prometheus.Registry {
	to := prometheus.NewRegistry()
	to.MustRegister(collector{r}, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return to
}

type collector struct{ registry *metric.Registry }

// Describe sends nothing, since more metrics may be registered later.
func (collector) Describe(chan<- *prometheus.Desc) {}

func (c collector) Collect(to chan<- prometheus.Metric) {
	for _, s := range c.registry.Series() {
		d := prometheus.NewDesc(s.Name, s.Help, s.Labels, nil)
		s.Each(func(v metric.Sample) {
			switch s.Kind {
			case metric.KindCounter:
				to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, v.Value, v.Labels...)
			case metric.KindGauge:
				to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v.Value, v.Labels...)
			case metric.KindHistogram:
				to <- prometheus.MustNewConstHistogram(d, v.Count, v.Value, v.Buckets, v.Labels...)
			}
		})
	}
}
