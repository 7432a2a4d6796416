package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/system/resolve"
)

// The loads, limits and messages of check are etcdctl's.

// perfLoad is a load of "check perf".
type perfLoad struct {
	callers  int
	rate     float64 // writes per second
	duration time.Duration
}

var perfLoads = map[string]perfLoad{
	"s":  {callers: 50, rate: 150, duration: time.Minute},
	"m":  {callers: 200, rate: 1000, duration: time.Minute},
	"l":  {callers: 500, rate: 8000, duration: time.Minute},
	"xl": {callers: 1000, rate: 15000, duration: time.Minute},
}

// The limits of "check perf".
const (
	perfRateShare    = 0.9
	perfSlowestMax   = 500 * time.Millisecond
	perfDeviationMax = 100 * time.Millisecond
)

// scaleLoad is a load of "check datascale".
type scaleLoad struct {
	callers int
	keys    int64
}

var scaleLoads = map[string]scaleLoad{
	"s":  {callers: 50, keys: 10_000},
	"m":  {callers: 200, keys: 100_000},
	"l":  {callers: 500, keys: 1_000_000},
	"xl": {callers: 1000, keys: 3_000_000},
}

const (
	checkKeyBytes   = 256 // without the prefix
	checkValueBytes = 1024
)

var loadNames = map[string]string{
	"s": "s", "small": "s", "m": "m", "medium": "m", "l": "l", "large": "l", "xl": "xl", "xLarge": "xl",
}

func loadNamed[L any](name string, loads map[string]L) (L, error) {
	l, ok := loads[loadNames[name]]
	if !ok {
		return l, exit.BadFeaturef("unknown load option %s", name)
	}
	return l, nil
}

// afterCheck defines what to do after a check has deleted its keys.
type afterCheck struct{ compact, defrag bool }

// CheckCommand returns the command check.
func CheckCommand(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:   "check",
		Short: "Check the performance and memory use of a cluster: perf, datascale",
		Example: `
{{program}} check perf
{{program}} check perf --load=m --auto-compact --auto-defrag`,
	}, perfCommand(a), datascaleCommand(a))
}

// checkFlags adds the flags that both checks have.
func checkFlags(cmd *cobra.Command, size, prefix *string, then *afterCheck) {
	name := cmd.Name()
	fs := cmd.Flags()
	fs.StringVar(size, "load", "s", "size of the load: s, m, l or xl")
	fs.StringVar(prefix, "prefix", "/etcdctl-check-"+name+"/", "prefix of the keys to write; there must be no keys with it")
	fs.BoolVar(&then.compact, "auto-compact", false, "compact the store after deleting the keys")
	fs.BoolVar(&then.defrag, "auto-defrag", false, "defragment the endpoints afterwards")
	cli.CompleteValues(cmd, "load", "s", "m", "l", "xl")
}

func perfCommand(a *cli.App) *cobra.Command {
	var size, prefix string
	var then afterCheck
	cmd := cli.Narrated(&cobra.Command{
		Use:   "perf",
		Short: "Check whether the cluster sustains a rate of writes",
		Long: `Write keys of 256 bytes and values of 1 KiB for a minute, and delete them again.

  load  clients  writes/s
  s          50       150
  m         200      1000
  l         500      8000
  xl       1000     15000

The cluster passes if it reaches 90 % of the rate, no write takes longer than
500 ms, and the standard deviation of the latency is at most 100 ms. Otherwise
the exit code is 1.`,
		Example: `
{{program}} check perf
{{program}} check perf --load=l --auto-compact --auto-defrag`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			l, err := loadNamed(size, perfLoads)
			if err != nil {
				return err
			}
			return perf(a, cmd, l, prefix, then)
		},
	})
	checkFlags(cmd, &size, &prefix, &then)
	return cmd
}

func perf(a *cli.App, cmd *cobra.Command, l perfLoad, prefix string, then afterCheck) error {
	cs, err := connect(a, cmd, l.callers, prefix)
	if err != nil {
		return err
	}
	defer cs.close()
	notEmpty := fmt.Sprintf("prefix %q has keys. Delete with 'etcdctl del --prefix %s' first", prefix, prefix)
	if err := cs.mustBeEmpty(prefix, notEmpty); err != nil {
		return err
	}

	bar := tty.NewBar(cmd, "writing", int64(l.duration/time.Millisecond), "")
	result := runLoad(cmd.Context(), loadOptions{
		Callers: l.callers, Rate: l.rate, Duration: l.duration,
		Progress: func(_ int64, elapsed time.Duration) { bar.Set(int64(elapsed / time.Millisecond)) },
	}, cs.putRandomKey(prefix))
	bar.Finish()

	out := cmd.OutOrStdout()
	ctx := context.WithoutCancel(cmd.Context()) // an interrupt must not leave the keys behind
	if err := cs.clearCheck(ctx, out, prefix, then); err != nil {
		return err
	}
	if cmd.Context().Err() != nil {
		return &exit.Failure{Code: exit.Interrupted, Err: errors.New("interrupted; the keys were deleted")}
	}
	passed, s := judge(out, l, result), putStats(result)
	cli.SetResult(cmd, cli.Object{
		"passed": passed, "failed_writes": s.Failed, "writes_per_second": float64(s.Latency.Count()) / result.Elapsed.Seconds(),
		"slowest_seconds": s.Latency.Max().Seconds(), "deviation_seconds": s.Latency.Deviation().Seconds(),
	})
	if !passed {
		fmt.Fprintln(out, "FAIL")
		return &exit.Failure{Code: exit.Error} // judge has printed the reason
	}
	fmt.Fprintln(out, "PASS")
	return nil
}

// judge prints a line for each limit, and reports whether all are met.
func judge(out io.Writer, l perfLoad, r loadResult) (passed bool) {
	passed = true
	s := putStats(r)
	if s.Failed > 0 {
		printErrors(out, s)
		passed = false
	}
	rate := float64(s.Latency.Count()) / r.Elapsed.Seconds()
	if rate/l.rate <= perfRateShare {
		fmt.Fprintf(out, "FAIL: Throughput too low: %d writes/s\n", int(rate)+1)
		passed = false
	} else {
		fmt.Fprintf(out, "PASS: Throughput is %d writes/s\n", int(rate)+1)
	}
	if slowest := s.Latency.Max(); slowest > perfSlowestMax {
		fmt.Fprintf(out, "Slowest request took too long: %fs\n", slowest.Seconds())
		passed = false
	} else {
		fmt.Fprintf(out, "PASS: Slowest request took %fs\n", slowest.Seconds())
	}
	if deviation := s.Latency.Deviation(); deviation > perfDeviationMax {
		fmt.Fprintf(out, "Stddev too high: %fs\n", deviation.Seconds())
		passed = false
	} else {
		fmt.Fprintf(out, "PASS: Stddev is %fs\n", deviation.Seconds())
	}
	return passed
}

func printErrors(out io.Writer, s *loadStats) {
	fmt.Fprintln(out, "FAIL: too many errors")
	for _, text := range slices.Sorted(maps.Keys(s.Errors)) {
		fmt.Fprintf(out, "FAIL: ERROR(%s) -> %d\n", text, s.Errors[text])
	}
}

func datascaleCommand(a *cli.App) *cobra.Command {
	var size, prefix string
	var then afterCheck
	cmd := cli.Narrated(&cobra.Command{
		Use:   "datascale",
		Short: "Measure the memory that a server needs for its data",
		Long: `Store keys with values of 1 KiB, print how much the resident memory of the first
endpoint has grown (from its /metrics), and delete the keys again.

  load  clients       keys
  s          50     10 000
  m         200    100 000
  l         500  1 000 000
  xl       1000  3 000 000`,
		Example: `
{{program}} check datascale
{{program}} check datascale --load=m --auto-compact --auto-defrag`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			l, err := loadNamed(size, scaleLoads)
			if err != nil {
				return err
			}
			return datascale(a, cmd, l, prefix, then)
		},
	})
	checkFlags(cmd, &size, &prefix, &then)
	return cmd
}

func datascale(a *cli.App, cmd *cobra.Command, l scaleLoad, prefix string, then afterCheck) error {
	cs, err := connect(a, cmd, l.callers, prefix)
	if err != nil {
		return err
	}
	defer cs.close()
	notEmpty := fmt.Sprintf("prefix %q has keys. Delete with etcdctl del --prefix %s first", prefix, prefix)
	if err := cs.mustBeEmpty(prefix, notEmpty); err != nil {
		return err
	}
	out := cmd.OutOrStdout()
	before, err := cs.residentMemory(cmd.Context())
	if err != nil {
		fmt.Fprintln(out, "FAIL: Could not read process_resident_memory_bytes before the put operations.")
		return err
	}

	fmt.Fprintf(out, "Start data scale check for work load [%v key-value pairs, %v bytes per key-value, %v concurrent clients].\n",
		l.keys, checkValueBytes, l.callers)
	bar := tty.NewBar(cmd, "writing", l.keys, "keys")
	result := runLoad(cmd.Context(), loadOptions{
		Callers: l.callers, Total: l.keys,
		Progress: func(done int64, _ time.Duration) { bar.Set(done) },
	}, cs.putRandomKey(prefix))
	bar.Finish()

	ctx := context.WithoutCancel(cmd.Context())
	after, memoryErr := cs.residentMemory(ctx)
	if err := cs.clearCheck(ctx, out, prefix, then); err != nil {
		return err
	}
	s := putStats(result)
	switch {
	case cmd.Context().Err() != nil:
		return &exit.Failure{Code: exit.Interrupted, Err: errors.New("interrupted; the keys were deleted")}
	case memoryErr != nil:
		fmt.Fprintln(out, "FAIL: Could not read process_resident_memory_bytes after the put operations.")
		return memoryErr
	}
	cli.SetResult(cmd, cli.Object{"passed": s.Failed == 0, "failed_writes": s.Failed, "memory_bytes": int64(after - before)})
	if s.Failed > 0 {
		printErrors(out, s)
		return &exit.Failure{Code: exit.Error}
	}
	fmt.Fprintf(out, "PASS: Approximate system memory used : %.2f MB.\n", (after-before)/(1<<20))
	return nil
}

const kindPut = "put"

// putStats returns the results of the puts.
func putStats(r loadResult) *loadStats {
	if s := r.Kinds[kindPut]; s != nil {
		return s
	}
	return &loadStats{}
}

// putRandomKey returns the requests of a check.
func (cs *connections) putRandomKey(prefix string) loadCall {
	value := string(make([]byte, checkValueBytes))
	return func(ctx context.Context, r loadRequest) (string, error) {
		// A canceled put could still take effect after the keys have been deleted.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cs.app.CommandTimeout)
		defer cancel()
		key := fmt.Sprintf("%s%0*x", prefix, checkKeyBytes, rand.Uint64())
		_, err := cs.client(r.Caller).Put(ctx, key, value)
		return kindPut, err
	}
}

// clearTimeout bounds each step of deleting the keys, as in etcdctl.
const clearTimeout = 30 * time.Second

// clearCheck deletes the keys of a check, then compacts and defragments if
// requested.
func (cs *connections) clearCheck(ctx context.Context, out io.Writer, prefix string, then afterCheck) error {
	c := cs.client(0)
	step := func(do func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(ctx, clearTimeout)
		defer cancel()
		return do(ctx)
	}
	var rev int64
	err := step(func(ctx context.Context) error {
		r, err := c.Delete(ctx, prefix, clientv3.WithPrefix())
		if err == nil {
			rev = r.Header.GetRevision()
		}
		return err
	})
	if err != nil {
		fmt.Fprintf(out, "FAIL: Cleanup failed during key deletion: ERROR(%v)\n", err)
	} else if then.compact {
		fmt.Fprintf(out, "Compacting with revision %d\n", rev)
		if err := step(func(ctx context.Context) error {
			_, err := c.Compact(ctx, rev, clientv3.WithCompactPhysical())
			return err
		}); err != nil {
			return cs.explainMaintenance(ctx, err)
		}
		fmt.Fprintf(out, "Compacted with revision %d\n", rev)
	}
	if !then.defrag {
		return nil
	}
	for _, endpoint := range c.Endpoints() {
		fmt.Fprintf(out, "Defragmenting %q\n", endpoint)
		if err := step(func(ctx context.Context) error {
			_, err := c.Defragment(ctx, endpoint)
			return err
		}); err != nil {
			return cs.explainMaintenance(ctx, err)
		}
		fmt.Fprintf(out, "Defragmented %q\n", endpoint)
	}
	return nil
}

// residentMemory returns the resident memory of the first endpoint's process,
// in bytes.
func (cs *connections) residentMemory(ctx context.Context) (float64, error) {
	const name = "process_resident_memory_bytes"
	ctx, cancel := context.WithTimeout(ctx, cs.app.CommandTimeout)
	defer cancel()
	cfg := cs.pool[0].Config
	host := cfg.Endpoints[0]
	if !strings.Contains(host, "://") {
		host = "http://" + host
		if cfg.TLS != nil {
			host = "https://" + strings.TrimPrefix(host, "http://")
		}
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, host+"/metrics", nil)
	if err != nil {
		return 0, fmt.Errorf("reading metrics: %w", err)
	}
	transport := resolve.NewTransport(nil, cfg.TLS)
	defer transport.CloseIdleConnections()
	response, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		return 0, fmt.Errorf("reading metrics: %w", err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, fmt.Errorf("reading metrics: %w", err)
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, name+" "); ok {
			bytes, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				return 0, fmt.Errorf("reading metrics: %w", err)
			}
			return bytes, nil
		}
	}
	return 0, fmt.Errorf("%s/metrics does not contain %s", host, name)
}
