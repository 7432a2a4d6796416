package bench

import (
	"context"
	"errors"
	"math/rand/v2"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// A workload is a subcommand of bench.
type workload struct {
	name, short, long, example string

	reads bool // all keys must exist
	flags func(*cobra.Command, *benchOptions)

	start func(context.Context, *benchmark) (loadCall, finish, error)
}

// A finish cleans up after a workload, and may add to its result. It may be nil.
type finish func(context.Context, *loadResult)

const (
	kindGet    = "get"
	kindRange  = "range"
	kindTxn    = "txn"
	kindEvent  = "event"
	kindGrant  = "grant"
	kindRevoke = "revoke"
)

var errMissing = errors.New("a stored key is missing")

var workloads = []workload{
	{
		name:  "put",
		short: "Write single keys",
		long:  "Put random keys.",
		example: `
{{program}} bench put
{{program}} bench put --clients=1 --conns=1               # one write at a time: the latency of the disk
{{program}} bench put --keys=1000000 --value-size=1024 --total=1000000`,
		start: simple((*benchmark).put),
	},
	{
		name:  "get",
		short: "Read single keys",
		long: `Put every key once, then get random keys. Reads are linearizable unless
--serializable is set.`,
		example: `
{{program}} bench get
{{program}} bench get --serializable --clients=200`,
		reads: true,
		flags: serializableFlag,
		start: simple((*benchmark).get),
	},
	{
		name:  "range",
		short: "Read ranges of keys",
		long:  "Put every key once, then read ranges of --limit keys from a random key on.",
		example: `
{{program}} bench range --limit=1000
{{program}} bench range --clients=10 --serializable`,
		reads: true,
		flags: func(cmd *cobra.Command, o *benchOptions) {
			cmd.Flags().Int64Var(&o.limit, "limit", 100, "number of keys in a range")
			serializableFlag(cmd, o)
		},
		start: simple((*benchmark).page),
	},
	{
		name:  "txn",
		short: "Write several keys in a transaction",
		long:  "Put every key once, then commit transactions that compare one key and put --ops keys.",
		example: `
{{program}} bench txn
{{program}} bench txn --ops=50 --value-size=64`,
		reads: true,
		flags: func(cmd *cobra.Command, o *benchOptions) {
			cmd.Flags().IntVar(&o.ops, "ops", 4, "number of puts in a transaction")
		},
		start: simple((*benchmark).txn),
	},
	{
		name:  "mixed",
		short: "Read and write single keys",
		long:  "Put every key once, then get and put random keys, with separate results for both.",
		example: `
{{program}} bench mixed --reads=95
{{program}} bench mixed --rate=5000 --duration=1m`,
		reads: true,
		flags: func(cmd *cobra.Command, o *benchOptions) {
			cmd.Flags().IntVar(&o.reads, "reads", 80, "percentage of reads")
			serializableFlag(cmd, o)
		},
		start: simple((*benchmark).getOrPut),
	},
	{
		name:  "watch",
		short: "Measure how long events take to arrive",
		long: `Watch all keys with --watchers watchers, and put random keys. The latency of an
event is the time from the beginning of its put to its arrival at a watcher.`,
		example: `
{{program}} bench watch
{{program}} bench watch --watchers=1000 --rate=20 --conns=10`,
		flags: func(cmd *cobra.Command, o *benchOptions) {
			cmd.Flags().IntVar(&o.watchers, "watchers", 100, "number of watchers")
			rate := cmd.Flags().Lookup("rate")
			rate.Usage = "puts per second of all clients together (0: as many as possible)"
			o.rate, rate.DefValue = 100, "100" // each put causes an event for every watcher
		},
		start: func(ctx context.Context, b *benchmark) (loadCall, finish, error) { return b.watch(ctx) },
	},
	{
		name:  "lease",
		short: "Grant and revoke leases",
		long:  "Each client alternately grants and revokes a lease.",
		example: `
{{program}} bench lease
{{program}} bench lease --clients=500 --total=100000`,
		start: func(_ context.Context, b *benchmark) (loadCall, finish, error) { return b.lease() },
	},
}

// simple returns the start function of a workload that needs no preparation.
func simple(call func(*benchmark, context.Context, loadRequest) (string, error)) func(context.Context, *benchmark) (loadCall, finish, error) {
	return func(_ context.Context, b *benchmark) (loadCall, finish, error) {
		return func(ctx context.Context, r loadRequest) (string, error) { return call(b, ctx, r) }, nil, nil
	}
}

func serializableFlag(cmd *cobra.Command, o *benchOptions) {
	cmd.Flags().BoolVar(&o.serializable, "serializable", false, "serializable reads: faster, but possibly stale")
}

func (b *benchmark) put(ctx context.Context, r loadRequest) (string, error) {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	random := b.random(r)
	_, err := b.client(r.Caller).Put(ctx, b.anyKey(random), b.value(random.Uint64()))
	return kindPut, err
}

func (b *benchmark) readOptions(more ...clientv3.OpOption) []clientv3.OpOption {
	if b.serializable {
		more = append(more, clientv3.WithSerializable())
	}
	return more
}

func (b *benchmark) get(ctx context.Context, r loadRequest) (string, error) {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	response, err := b.client(r.Caller).Get(ctx, b.anyKey(b.random(r)), b.readOptions()...)
	if err == nil && len(response.Kvs) == 0 {
		err = errMissing
	}
	return kindGet, err
}

func (b *benchmark) getOrPut(ctx context.Context, r loadRequest) (string, error) {
	// Not b.random: the chosen keys must not depend on the percentage of reads.
	if rand.NewPCG(^b.seed, uint64(r.Number)).Uint64()%100 < uint64(b.reads) {
		return b.get(ctx, r)
	}
	return b.put(ctx, r)
}

func (b *benchmark) page(ctx context.Context, r loadRequest) (string, error) {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	// Choose a range that contains enough keys.
	limit := min(b.limit, b.keys)
	first := int64(b.random(r).Uint64() % uint64(b.keys-limit+1))
	response, err := b.client(r.Caller).Get(ctx, b.key(first),
		b.readOptions(clientv3.WithRange(clientv3.GetPrefixRangeEnd(b.prefix)), clientv3.WithLimit(limit))...)
	if err == nil && int64(len(response.Kvs)) < limit {
		err = errMissing
	}
	return kindRange, err
}

func (b *benchmark) txn(ctx context.Context, r loadRequest) (string, error) {
	ctx, cancel := b.withTimeout(ctx)
	defer cancel()
	// Consecutive keys, because a transaction may put a key only once.
	random := b.random(r)
	first := int64(random.Uint64() % uint64(b.keys))
	value := b.value(random.Uint64())
	puts := make([]clientv3.Op, b.ops)
	for i := range puts {
		puts[i] = clientv3.OpPut(b.key((first+int64(i))%b.keys), value)
	}
	response, err := b.client(r.Caller).Txn(ctx).
		If(clientv3.Compare(clientv3.Version(b.key(first)), ">", 0)).
		Then(puts...).
		Commit()
	if err == nil && !response.Succeeded {
		err = errMissing
	}
	return kindTxn, err
}

// leaseTTL is short because a killed benchmark leaves its leases behind.
const leaseTTL = 60 // seconds

func (b *benchmark) lease() (loadCall, finish, error) {
	leases := make([]clientv3.LeaseID, b.clients) // by caller
	call := func(ctx context.Context, r loadRequest) (string, error) {
		ctx, cancel := b.withTimeout(ctx)
		defer cancel()
		if id := leases[r.Caller]; id != clientv3.NoLease {
			leases[r.Caller] = clientv3.NoLease
			_, err := b.client(r.Caller).Revoke(ctx, id)
			return kindRevoke, err
		}
		granted, err := b.client(r.Caller).Grant(ctx, leaseTTL)
		if err == nil {
			leases[r.Caller] = granted.ID
		}
		return kindGrant, err
	}
	revokeAll := func(ctx context.Context, _ *loadResult) {
		ctx, cancel := b.withTimeout(ctx)
		defer cancel()
		for caller, id := range leases {
			if id != clientv3.NoLease {
				_, _ = b.client(caller).Revoke(ctx, id) // if this fails, the lease expires
			}
		}
	}
	return call, revokeAll, nil
}
