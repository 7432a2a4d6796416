package bench

import (
	"strings"
	"testing"
	"time"
)

func TestJudge(t *testing.T) {
	asked := perfLoad{rate: 100}
	for _, test := range []struct {
		name   string
		took   []time.Duration
		failed int
		during time.Duration
		want   string
	}{
		{"fast enough", repeat(100, time.Millisecond), 0, time.Second,
			"PASS: Throughput is 101 writes/s\nPASS: Slowest request took 0.001000s\nPASS: Stddev is 0.000000s\n"},
		{"too few", repeat(100, time.Millisecond), 0, 2 * time.Second,
			"FAIL: Throughput too low: 51 writes/s\nPASS: Slowest request took 0.001000s\nPASS: Stddev is 0.000000s\n"},
		{"one too slow", append(repeat(99, 0), 600*time.Millisecond), 0, time.Second,
			"PASS: Throughput is 101 writes/s\nSlowest request took too long: 0.600000s\nPASS: Stddev is 0.059699s\n"},
		{"uneven", append(repeat(50, 0), repeat(50, 400*time.Millisecond)...), 0, time.Second,
			"PASS: Throughput is 101 writes/s\nPASS: Slowest request took 0.400000s\nStddev too high: 0.200000s\n"},
		{"errors", repeat(100, 0), 3, time.Second,
			"FAIL: too many errors\nFAIL: ERROR(no) -> 3\nPASS: Throughput is 101 writes/s\nPASS: Slowest request took 0.000000s\nPASS: Stddev is 0.000000s\n"},
		{"nothing", nil, 0, time.Second,
			"FAIL: Throughput too low: 1 writes/s\nPASS: Slowest request took 0.000000s\nPASS: Stddev is 0.000000s\n"},
	} {
		s := &loadStats{Failed: int64(test.failed), Errors: map[string]int64{"no": int64(test.failed)}}
		for _, took := range test.took {
			s.Latency.Add(took)
		}
		var out strings.Builder
		passed := judge(&out, asked, loadResult{Elapsed: test.during, Kinds: map[string]*loadStats{kindPut: s}})
		if out.String() != test.want {
			t.Errorf("%s:\n%swant\n%s", test.name, out.String(), test.want)
		}
		if passed != (test.name == "fast enough") {
			t.Errorf("%s: passed is %v", test.name, passed)
		}
	}
}

func repeat(n int, d time.Duration) []time.Duration {
	all := make([]time.Duration, n)
	for i := range all {
		all[i] = d
	}
	return all
}
