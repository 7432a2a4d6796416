// Package bench implements the commands that put a cluster under load: bench and check.
package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// benchOptions are the flags of the benchmarks. Each workload has some of them.
type benchOptions struct {
	clients, conns int
	total          int64
	duration       time.Duration
	rate           float64

	keys               int64
	keySize, valueSize int
	prefix             string
	seed               uint64
	keep               bool

	serializable bool
	limit        int64 // number of keys per range request
	ops          int   // number of puts per transaction
	reads        int   // percentage of reads in the mixed workload
	watchers     int
}

// benchDuration is the default duration of a benchmark.
const benchDuration = 10 * time.Second

// Command returns the command bench.
func Command(a *cli.App) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput and latency: put, get, range, txn, mixed, watch, lease",
		Long: `Send requests from many clients, and print their rate and latencies.

Without --rate each client sends its next request as soon as it has the response
to the last one: that measures the maximum throughput, and latencies under full
load. With --rate requests are sent at fixed times, like those of independent
users, and latencies include the time that a request was late. To find realistic
latencies, first measure the maximum, then use half of it as --rate.

The keys are determined by --seed and are the same in each run. There must be no
other keys with their prefix, and they are deleted afterwards (but see --keep).`,
		Example: `
{{program}} bench put
{{program}} bench get --clients=200 --duration=30s
{{program}} bench mixed --rate=2000 --reads=95
{{program}} bench put --total=100000 --value-size=1024 -w json`,
	}
	for _, w := range workloads {
		cmd.AddCommand(workloadCommand(a, w))
	}
	return cli.Family(cmd)
}

func workloadCommand(a *cli.App, w workload) *cobra.Command {
	var o benchOptions
	cmd := &cobra.Command{
		Use:               w.name,
		Short:             w.short,
		Long:              w.long,
		Example:           w.example,
		Args:              cobra.NoArgs,
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.total > 0 && !cmd.Flags().Changed("duration") {
				o.duration = 0
			}
			if err := o.check(); err != nil {
				return err
			}
			return bench(a, cmd, w, o)
		},
	}
	fs := cmd.Flags()
	fs.SortFlags = false
	fs.IntVar(&o.clients, "clients", 50, "number of concurrent clients")
	fs.IntVar(&o.conns, "conns", 4, "number of connections that the clients share")
	fs.DurationVar(&o.duration, "duration", benchDuration, "duration of the benchmark")
	fs.Int64Var(&o.total, "total", 0, "number of requests; with --duration, whichever ends first")
	fs.Float64Var(&o.rate, "rate", 0, "requests per second of all clients together (0: as many as possible)")
	if w.name != "lease" {
		fs.Int64Var(&o.keys, "keys", 10_000, "number of different keys")
		fs.IntVar(&o.keySize, "key-size", 32, "size of a key including its prefix, in bytes")
		fs.IntVar(&o.valueSize, "value-size", 256, "size of a value, in bytes")
	} else {
		o.keys, o.keySize = 1, 32
	}
	if w.flags != nil {
		w.flags(cmd, &o)
	}
	fs.StringVar(&o.prefix, "prefix", "kvorum-bench/", "prefix of all keys")
	fs.Uint64Var(&o.seed, "seed", 1, "seed of the random sequence of keys")
	fs.BoolVar(&o.keep, "keep", false, "use existing keys, and do not delete them afterwards")
	return cmd
}

func (o *benchOptions) check() error {
	digits := len(strconv.FormatInt(o.keys-1, 10))
	switch {
	case o.clients < 1:
		return exit.BadArgsf("--clients is %d, but must be at least 1", o.clients)
	case o.conns < 1:
		return exit.BadArgsf("--conns is %d, but must be at least 1", o.conns)
	case o.total < 0 || o.duration < 0 || o.rate < 0:
		return exit.BadArgsf("--total, --duration and --rate must not be negative")
	case o.total == 0 && o.duration == 0:
		return exit.BadArgsf("the benchmark would never end: set --duration or --total")
	case o.keys < 1:
		return exit.BadArgsf("--keys is %d, but must be at least 1", o.keys)
	case o.valueSize < 0:
		return exit.BadArgsf("--value-size must not be negative")
	case o.keySize < len(o.prefix)+digits:
		return exit.BadArgsf("--key-size is %d, but with the prefix %q and %d keys it must be at least %d",
			o.keySize, o.prefix, o.keys, len(o.prefix)+digits)
	case o.prefix == "":
		return exit.BadArgsf("--prefix must not be empty: all keys with the prefix are deleted afterwards")
	case o.ops < 0 || int64(o.ops) > o.keys:
		return exit.BadArgsf("--ops is %d, but must be at most the number of keys, %d", o.ops, o.keys)
	case o.reads < 0 || o.reads > 100:
		return exit.BadArgsf("--reads is %d, but must be a percentage", o.reads)
	case o.limit < 0 || o.watchers < 0:
		return exit.BadArgsf("--limit and --watchers must not be negative")
	}
	return nil
}

// benchmark is a run of a workload.
type benchmark struct {
	*connections
	benchOptions
	noise []byte // random bytes from which all values are sliced
	ours  bool   // the prefix had no keys before the benchmark
}

// noiseStarts is the number of different values. They do not compress:
// otherwise the results would be better than with real data.
const noiseStarts = 4096

func bench(a *cli.App, cmd *cobra.Command, w workload, o benchOptions) error {
	format, err := a.Format()
	if err != nil {
		return err
	}
	if format == printer.FormatFields || format == printer.FormatProtobuf {
		return exit.BadFeaturef("%s not supported as output format", format)
	}
	o.conns = min(o.conns, o.clients)
	cs, err := connect(a, cmd, o.conns, o.prefix)
	if err != nil {
		return err
	}
	defer cs.close()

	b := &benchmark{connections: cs, benchOptions: o, noise: make([]byte, o.valueSize+noiseStarts)}
	var seed [32]byte
	binary.LittleEndian.PutUint64(seed[:], o.seed)
	rand.NewChaCha8(seed).Read(b.noise)

	result, err := b.measure(cmd, w)
	cleared := b.clear(context.WithoutCancel(cmd.Context())) // the keys are deleted after an interrupt too
	if err != nil {
		return cs.explain(cmd.Context(), err)
	}

	report := newBenchReport(w.name, o, result)
	if err := a.Print(cmd, report.output()); err != nil {
		return err
	}
	switch failed, all := report.failed(); {
	case cleared != nil:
		return fmt.Errorf("deleting the keys with prefix %q: %w", o.prefix, cleared)
	case cmd.Context().Err() != nil:
		return &exit.Failure{Code: exit.Interrupted, Err: errors.New("interrupted: the results cover only the completed requests")}
	case failed > 0:
		return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("%d of %d requests failed", failed, all)}
	}
	return nil
}

// measure stores the keys that the workload needs, and runs it.
func (b *benchmark) measure(cmd *cobra.Command, w workload) (loadResult, error) {
	existing, err := b.count(cmd.Context(), b.prefix, clientv3.GetPrefixRangeEnd(b.prefix))
	if err != nil {
		return loadResult{}, err
	}
	b.ours = existing == 0
	if !b.ours && !b.keep {
		return loadResult{}, &exit.Failure{
			Code: exit.InvalidInput,
			Err:  fmt.Errorf("%d keys with the prefix %q already exist", existing, b.prefix),
			Hint: fmt.Sprintf("Use another --prefix, use these keys with --keep, or delete them: {{program}} del --prefix %s", shell.Word(b.prefix)),
		}
	}
	if w.reads {
		existing, err := b.count(cmd.Context(), b.key(0), b.key(b.keys-1)+"\x00")
		if err == nil && existing != b.keys {
			err = b.fill(cmd)
		}
		if err != nil {
			return loadResult{}, err
		}
	}
	call, finish, err := w.start(cmd.Context(), b)
	if err != nil {
		return loadResult{}, err
	}
	o := loadOptions{Callers: b.clients, Total: b.total, Duration: b.duration, Rate: b.rate, FromDue: true}
	o.Progress = b.progress(cmd, "measuring", b.total, b.duration)
	result := runLoad(cmd.Context(), o, call)
	o.Progress(b.total, b.duration)
	if finish != nil {
		finish(context.WithoutCancel(cmd.Context()), &result)
	}
	return result, nil
}

// progress returns a function that shows the progress towards total or, if that
// is zero, duration.
func (b *benchmark) progress(cmd *cobra.Command, title string, total int64, duration time.Duration) func(int64, time.Duration) {
	if total > 0 {
		bar := tty.NewBar(cmd, title, total, "requests")
		return func(done int64, _ time.Duration) { bar.Set(done) }
	}
	bar := tty.NewBar(cmd, title, int64(duration/time.Millisecond), "")
	return func(_ int64, elapsed time.Duration) { bar.Set(int64(elapsed / time.Millisecond)) }
}

func (b *benchmark) count(ctx context.Context, from, end string) (int64, error) {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	r, err := b.client(0).Get(ctx, from, clientv3.WithRange(end), clientv3.WithCountOnly())
	if err != nil {
		return 0, err
	}
	return r.Count, nil
}

// fill stores all keys, with many in each transaction.
func (b *benchmark) fill(cmd *cobra.Command) error {
	const opsMax, bytesMax = 100, 1 << 20 // less than the default limits of servers
	each := min(opsMax, max(1, bytesMax/int64(b.keySize+b.valueSize)))
	batches := (b.keys + each - 1) / each
	result := runLoad(cmd.Context(), loadOptions{
		Callers: b.clients, Total: batches,
		Progress: b.progress(cmd, "storing keys", batches, 0),
	}, func(ctx context.Context, r loadRequest) (string, error) {
		var ops []clientv3.Op
		for i := r.Number * each; i < min((r.Number+1)*each, b.keys); i++ {
			ops = append(ops, clientv3.OpPut(b.key(i), b.value(uint64(i))))
		}
		ctx, cancel := b.withTimeout(ctx)
		defer cancel()
		_, err := b.client(r.Caller).Txn(ctx).Then(ops...).Commit()
		return "txn", err
	})
	if err := cmd.Context().Err(); err != nil {
		return err
	}
	for text := range result.Kinds["txn"].Errors {
		return fmt.Errorf("storing the keys: %s", text)
	}
	return nil
}

// clear deletes the keys in several steps, to not delay other clients.
func (b *benchmark) clear(ctx context.Context) error {
	if !b.ours || b.keep {
		return nil
	}
	const step = 10_000
	for from := int64(0); from < b.keys; from += step {
		end := clientv3.GetPrefixRangeEnd(b.prefix)
		if from+step < b.keys {
			end = b.key(from + step)
		}
		start := b.prefix
		if from > 0 {
			start = b.key(from)
		}
		ctx, cancel := context.WithTimeout(ctx, clearTimeout)
		_, err := b.client(0).Delete(ctx, start, clientv3.WithRange(end))
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *benchmark) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, b.app.CommandTimeout)
}

// key returns the key with a number. Keys sort by number.
func (b *benchmark) key(number int64) string {
	return fmt.Sprintf("%s%0*d", b.prefix, b.keySize-len(b.prefix), number)
}

func (b *benchmark) value(number uint64) string {
	start := number % noiseStarts
	return string(b.noise[start : start+uint64(b.valueSize)])
}

// random returns the source of a request's random choices, which depend on the
// seed and its number only.
func (b *benchmark) random(r loadRequest) *rand.PCG { return rand.NewPCG(b.seed, uint64(r.Number)) }

func (b *benchmark) anyKey(random *rand.PCG) string {
	return b.key(int64(random.Uint64() % uint64(b.keys)))
}
