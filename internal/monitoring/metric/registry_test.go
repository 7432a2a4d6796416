package metric

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestRegistry_ReturnsTheSameMetricForAName(t *testing.T) {
	r := new(Registry)
	r.Counter("a", "").Add(2)
	r.Counter("a", "").Add(3)
	r.Counters("b", "", "x", "y").With("1", "2").Inc()
	r.Counters("b", "", "x", "y").With("1", "3").Inc()
	r.Histogram("c", "", Doubling(1, 2)).Observe(9)
	r.GaugeFunc("d", "", func() float64 { return 4 })
	for _, c := range []struct {
		name   string
		labels []string
		want   float64
	}{
		{"a", nil, 5}, {"b", nil, 2}, {"b", []string{"1"}, 2}, {"b", []string{"1", "3"}, 1}, {"b", []string{"2"}, 0}, {"c", nil, 1}, {"d", nil, 4},
	} {
		if got := r.Value(c.name, c.labels...); got != c.want {
			t.Errorf("%s%v: %v, want %v", c.name, c.labels, got, c.want)
		}
	}
	var names []string
	for _, s := range r.Series() {
		names = append(names, s.Name)
	}
	if !slices.Equal(names, []string{"a", "b", "c", "d"}) {
		t.Errorf("series %v", names)
	}
}

func TestRegistry_PanicsIfANameIsAnotherMetric(t *testing.T) {
	for what, register := range map[string]func(*Registry){
		"type":     func(r *Registry) { r.Gauge("a", "") },
		"family":   func(r *Registry) { r.Counters("a", "", "x") },
		"labels":   func(r *Registry) { r.Counters("b", "", "y") },
		"function": func(r *Registry) { r.GaugeFunc("c", "", func() float64 { return 1 }) },
	} {
		t.Run(what, func(t *testing.T) {
			r := new(Registry)
			r.Counter("a", "")
			r.Counters("b", "", "x")
			r.GaugeFunc("c", "", func() float64 { return 0 })
			defer func() {
				if text := fmt.Sprint(recover()); !strings.Contains(text, "registered as another metric") {
					t.Errorf("recovered %s", text)
				}
			}()
			register(r)
		})
	}
}

func TestRegistry_WorksWhenNil(t *testing.T) {
	var r *Registry
	c := r.Counter("a", "")
	c.Inc()
	if c.Value() != 1 || len(r.Series()) != 0 {
		t.Error("a nil registry returned a metric that does not count, or kept it")
	}
	r.GaugeFunc("b", "", func() float64 { return 0 })
}
