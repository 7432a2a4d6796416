package metric

import (
	"fmt"
	"slices"
	"sync"
)

// Registry holds the series of one server. Each package registers its own:
//
//	written := r.Counter("etcd_disk_wal_write_bytes_total", "Bytes written to the log.")
//
// A name that is registered already returns the same metric again, and panics if
// its type or labels differ. A nil Registry returns metrics that work and are not
// exported.
type Registry struct {
	mu struct {
		sync.Mutex
		series []*Series
	}
}

// Series is the metric, or the family of metrics, of one name.
type Series struct {
	Name, Help string
	Kind       Kind
	Labels     []string

	source source
}

// Kind is the type of a series.
type Kind uint8

const (
	KindCounter Kind = iota
	KindGauge
	KindHistogram
)

// Sample is the value of one metric.
type Sample struct {
	Labels []string // values of the labels
	Value  float64  // the metric's value; for a histogram, the sum of its observations

	// Set only for a histogram.
	Count   uint64
	Buckets map[float64]uint64 // number of observations up to each bound
}

// source is what values are read from: a metric, a family, or a function.
type source interface{ each(yield func(Sample)) }

// Counter returns the counter of that name.
func (r *Registry) Counter(name, help string) *Counter {
	return register(r, name, help, KindCounter, nil, new(Counter))
}

// Gauge returns the gauge of that name.
func (r *Registry) Gauge(name, help string) *Gauge {
	return register(r, name, help, KindGauge, nil, new(Gauge))
}

// Histogram returns the histogram of that name. Its buckets have the given upper
// bounds, which rise.
func (r *Registry) Histogram(name, help string, bounds []float64) *Histogram {
	return register(r, name, help, KindHistogram, nil, newHistogram(bounds))
}

// Counters returns the family of counters of that name.
func (r *Registry) Counters(name, help string, labels ...string) *Family[Counter] {
	return register(r, name, help, KindCounter, labels, newFamily(func() *Counter { return new(Counter) }))
}

// Gauges returns the family of gauges of that name.
func (r *Registry) Gauges(name, help string, labels ...string) *Family[Gauge] {
	return register(r, name, help, KindGauge, labels, newFamily(func() *Gauge { return new(Gauge) }))
}

// Histograms returns the family of histograms of that name.
func (r *Registry) Histograms(name, help string, bounds []float64, labels ...string) *Family[Histogram] {
	return register(r, name, help, KindHistogram, labels, newFamily(func() *Histogram { return newHistogram(bounds) }))
}

// GaugeFunc registers a gauge whose value is read when the registry is. The name
// must be new.
func (r *Registry) GaugeFunc(name, help string, read func() float64) {
	r.GaugesFunc(name, help, func(yield func(float64, ...string)) { yield(read()) })
}

// GaugesFunc registers a family of gauges whose values are read when the registry
// is: read calls yield with each value and its labels. The name must be new.
func (r *Registry) GaugesFunc(name, help string, read func(yield func(value float64, labels ...string)), labels ...string) {
	register(r, name, help, KindGauge, labels, &function{read})
}

// CounterFunc registers a counter whose value is read when the registry is. The name
// must be new.
func (r *Registry) CounterFunc(name, help string, read func() float64) {
	register(r, name, help, KindCounter, nil, &function{func(yield func(float64, ...string)) { yield(read()) }})
}

// Checkpoint returns a function that unregisters all metrics registered after this call.
// A component that fails to open calls it, so that the next attempt can use the same names.
func (r *Registry) Checkpoint() (rollBack func()) {
	if r == nil {
		return func() {}
	}
	count := len(r.Series())
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.mu.series = slices.Delete(r.mu.series, count, len(r.mu.series))
	}
}

// register returns the metric that has the name. It is m if there was none.
func register[M source](r *Registry, name, help string, kind Kind, labels []string, m M) M {
	if r == nil {
		return m
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s := r.find(name); s != nil {
		same, ok := s.source.(M)
		if _, read := s.source.(*function); !ok || read || !slices.Equal(s.Labels, labels) {
			panic(fmt.Sprintf("metric: %s is registered as another metric", name))
		}
		return same
	}
	r.mu.series = append(r.mu.series, &Series{name, help, kind, labels, m})
	return m
}

func (r *Registry) find(name string) *Series {
	for _, s := range r.mu.series {
		if s.Name == name {
			return s
		}
	}
	return nil
}

// Series returns all series in the order of their registration.
func (r *Registry) Series() []*Series {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.mu.series)
}

// Each calls yield with every value of the series.
func (s *Series) Each(yield func(Sample)) { s.source.each(yield) }

// Value returns the value of a counter or gauge, or the number of observations of
// a histogram, for tests. Of a family, it is the sum of all metrics whose labels
// begin with the given values. It panics if the name is not registered.
func (r *Registry) Value(name string, labels ...string) float64 {
	r.mu.Lock()
	s := r.find(name)
	r.mu.Unlock()
	if s == nil {
		panic(fmt.Sprintf("metric: %s is not registered", name))
	}
	var sum float64
	s.Each(func(v Sample) {
		switch {
		case len(v.Labels) < len(labels) || !slices.Equal(v.Labels[:len(labels)], labels):
		case s.Kind == KindHistogram:
			sum += float64(v.Count)
		default:
			sum += v.Value
		}
	})
	return sum
}

type function struct {
	read func(yield func(value float64, labels ...string))
}

func (f *function) each(yield func(Sample)) {
	f.read(func(value float64, labels ...string) { yield(Sample{Labels: labels, Value: value}) })
}

func (c *Counter) each(yield func(Sample)) { yield(Sample{Value: float64(c.Value())}) }

func (g *Gauge) each(yield func(Sample)) { yield(Sample{Value: float64(g.Value())}) }

func (h *Histogram) each(yield func(Sample)) {
	n, sum, atMost := h.Read()
	yield(Sample{Value: sum, Count: n, Buckets: atMost})
}

func (f *Family[M]) each(yield func(Sample)) {
	f.Each(func(values []string, m *M) {
		any(m).(source).each(func(s Sample) {
			s.Labels = values
			yield(s)
		})
	})
}
