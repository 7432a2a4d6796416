// Command bench compares kvorum and etcd: it runs the same loads with both, in
// turn and on the same machine. README.md describes the measurements.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/kvorum/kvorum/internal/testenv/floor"
	"github.com/kvorum/kvorum/internal/testenv/program"
)

// options are the flags.
type options struct {
	only     string
	rounds   int
	seconds  float64
	conns    int
	streams  int
	members  int
	value    int
	keys     uint64
	big      uint64
	clients  int
	fails    int
	machines int
	kvorum   string
	etcd     string
	etcd34   string
	dir      string
	tls      bool
	json     bool
	alone    bool
	peers    bool
	chart    string

	etcdutl    string
	benchmark  string
	page       string
	rate       float64
	nodes      int
	etcdNodes  int
	step       time.Duration
	searchTime time.Duration

	baseline   string
	busy       bool
	trace      string
	kubernetes string
	objects    string
	size       float64

	uses      string
	zooKeeper string
	pair      bool
	programs  string
}

// validate checks the flags whose mistakes would show only late in a run.
func (o options) validate() error {
	switch {
	case kubernetesMinors[o.kubernetes] == 0:
		return fmt.Errorf("--kubernetes must be 1.37 or 1.38, not %q", o.kubernetes)
	case o.objects != encrypted && o.objects != compressible:
		return fmt.Errorf("--objects must be %s or %s, not %q", encrypted, compressible, o.objects)
	case !(o.size > 0 && o.size <= largeSizeMax):
		return fmt.Errorf("--size must be above 0 and at most %d", largeSizeMax)
	case o.trace != "" && o.page != "":
		return errors.New("--trace slows the servers, so it cannot be combined with --page")
	case o.pair && (o.baseline == "" || o.page != ""):
		return errors.New("--pair requires --baseline, and cannot be combined with --page")
	}
	_, err := parseUses(o.uses)
	return err
}

// duration returns the length of the measured part of a round.
func (o options) duration() time.Duration { return time.Duration(o.seconds * float64(time.Second)) }

// floorCommand is the argument with which this program runs itself as the floor
// server. It needs its own process to measure CPU times separately.
const floorCommand = "floor-responder"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second signal kills the process

	var err error
	if len(os.Args) == 2 && os.Args[1] == floorCommand {
		err = respond(ctx)
	} else {
		err = bench(ctx, parse())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

func parse() options {
	var o options
	quick := flag.Bool("quick", false, "quick test: one round of half a second, few keys")
	list := flag.Bool("list", false, "print the names of the loads and exit")
	flag.StringVar(&o.only, "only", "", "names of loads and groups, separated by commas (see --list); "+
		"default: groups "+headlineGroup+", kv, tls, cluster, watch and lease")
	flag.IntVar(&o.rounds, "rounds", 5, "number of times that each load runs with each server")
	flag.Float64Var(&o.seconds, "seconds", 3, "measured seconds in each round, after a warm-up of a fifth of that")
	flag.IntVar(&o.conns, "conns", 8, "number of connections for loads with many callers")
	flag.IntVar(&o.streams, "streams", 64, "number of callers on each of these connections")
	flag.IntVar(&o.members, "members", 1, "number of members in each cluster; clients use the leader, CPU is the sum of all; of the long loads only for nodes, stalls and replace")
	flag.IntVar(&o.value, "value", 256, "size of a value in bytes")
	flag.Uint64Var(&o.keys, "keys", 100_000, "number of keys")
	flag.Uint64Var(&o.big, "big", 1_000_000, "number of keys for big, of puts for burst, and of old events for watch-behind")
	flag.IntVar(&o.clients, "clients", 100_000, "number of watchers or leases for group long; a tenth of that for idle connections")
	flag.IntVar(&o.machines, "machines", 1000, "number of machines for group "+fleetGroup)
	flag.IntVar(&o.fails, "failures", 100, "number of failures of the leader for failover")
	flag.StringVar(&o.kvorum, "kvorum", "", "path of kvorum; default: built from this module")
	flag.StringVar(&o.etcd, "etcd", "", "path of etcd; default: built from test/bench/etcd")
	flag.StringVar(&o.etcd34, "etcd34", "etcd", "path of etcd 3.4, the last version with the v2 API, for group "+v2Group)
	flag.StringVar(&o.dir, "dir", "", "directory for the data; default: the system's temporary directory")
	flag.BoolVar(&o.tls, "tls", false, "use TLS for both")
	flag.BoolVar(&o.alone, "alone", false, "do not run etcd, ZooKeeper or JetStream in loads of several steps")
	flag.BoolVar(&o.peers, "peers", false, "compare puts with those of Redis, ZooKeeper and NATS, and run nothing else")
	flag.StringVar(&o.chart, "chart", "", "with -peers: draw the results into this SVG file; for group scale: one for each load into this directory")
	flag.BoolVar(&o.json, "json", false, "print JSON instead of tables")
	flag.StringVar(&o.etcdutl, "etcdutl", "", "path of etcdutl, for footprint; default: built from test/bench/etcd")
	flag.StringVar(&o.benchmark, "benchmark", "", "path of etcd's benchmark, for etcd-tool; default: built from test/bench/etcd")
	flag.StringVar(&o.page, "page", "", "Markdown files, separated by commas: run their loads and update their tables")
	flag.Float64Var(&o.rate, "rate", 300, "requests per second for steady, slow-disk, large and replace")
	flag.IntVar(&o.nodes, "nodes", 4000, "number of nodes at which the search of nodes starts, and that stalls holds")
	flag.IntVar(&o.etcdNodes, "etcd-nodes", 0, "the same for etcd; default: as --nodes")
	flag.DurationVar(&o.step, "step", time.Minute, "how long nodes and stalls hold a number of nodes, and large and data-standby measure puts; a fleet idles for a third of it, and ZooKeeper warms up for all of it")
	flag.DurationVar(&o.searchTime, "search", 0, "time limit of that search for each server; default: none")
	flag.StringVar(&o.baseline, "baseline", "", "program, commit or source directory of another version of kvorum, which runs too in loads of several steps")
	flag.BoolVar(&o.busy, "busy", false, "print tables even if other processes used over a tenth of the cores; pages and charts never get them")
	flag.StringVar(&o.trace, "trace", "", "directory for execution traces of the longest writes and CPU profiles, for nodes, stalls and large")
	flag.StringVar(&o.kubernetes, "kubernetes", "1.37", "version of the API servers that nodes and stalls simulate: 1.37 or 1.38")
	flag.StringVar(&o.objects, "objects", encrypted, "values of nodes, stalls, large and replace: "+encrypted+" or "+compressible)
	flag.Float64Var(&o.size, "size", 1, "gigabytes of objects for large and replace")
	flag.StringVar(&o.uses, "uses", "", "operations for group "+applicationGroup+", each with an optional number of users, such as put,lock:32; default: all")
	flag.StringVar(&o.zooKeeper, "zookeeper", zooKeeperJar, "path of ZooKeeper's JAR file, for group "+applicationGroup+"; empty: leave it out")
	flag.BoolVar(&o.pair, "pair", false, "run kvorum and the baseline at the same moment, to resolve small differences; for group "+applicationGroup)
	flag.StringVar(&o.programs, "programs", "", "directory that keeps the built programs, so that the next run builds only what has changed")
	flag.Parse()
	if flag.NArg() > 0 {
		fmt.Fprintf(os.Stderr, "bench: unknown argument %q\n", flag.Arg(0))
		os.Exit(2)
	}
	if *list {
		for _, c := range comparisons(o) {
			fmt.Printf("%-15s %-8s %s\n", c.name, c.group(), c.what)
		}
		for _, s := range sections(o) {
			fmt.Printf("%-15s %-8s %s\n", s.Name, s.group(), s.What)
		}
		os.Exit(0)
	}
	if *quick {
		o.rounds, o.seconds, o.keys, o.big, o.clients, o.fails = 1, 0.5, 10_000, 20_000, 2000, 5
		o.nodes, o.step, o.searchTime = 100, 2*time.Second, 10*time.Second
		o.size, o.machines, o.busy = 0.02, 40, true
	}
	if o.pair {
		o.only, o.uses, o.alone, o.busy = cmp.Or(o.only, "apps"), cmp.Or(o.uses, pairUses), true, true
	}
	return o
}

// bench runs the chosen loads and prints the report, also if some have failed.
func bench(ctx context.Context, o options) error {
	if err := o.validate(); err != nil {
		return err
	}
	docs, err := openPages(o.page)
	if err != nil {
		return err
	}
	if o.only == "" {
		o.only = strings.Join(docs.loads, ",")
	}
	chosen, long, err := choose(o)
	if err != nil {
		return err
	}
	if o.baseline != "" && (len(chosen) > 0 || o.peers) {
		return errors.New("--baseline requires loads of several steps, such as --only headline; for the others, give that program as --etcd")
	}
	onlyApplications := len(chosen) == 0 && !slices.ContainsFunc(long, func(s *section) bool { return s.in != applicationGroup })
	if o.pair && !onlyApplications {
		return errors.New("--pair requires loads of the group " + applicationGroup)
	}
	if o.trace != "" {
		if err := os.MkdirAll(o.trace, 0o755); err != nil {
			return err
		}
	}
	dir, err := os.MkdirTemp(o.dir, "kvorum-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	if o.programs, err = filepath.Abs(cmp.Or(o.programs, dir)); err != nil {
		return err
	}
	if err := os.MkdirAll(o.programs, 0o755); err != nil {
		return err
	}
	root, err := moduleRoot()
	if err != nil {
		return err
	}
	products, err := build(ctx, o, root, dir)
	if err != nil {
		return err
	}
	var baseline *product
	if o.baseline != "" {
		p, err := baselineProduct(ctx, products[kvorumColumn], o.baseline, root, o.programs)
		if err != nil {
			return err
		}
		baseline = &p
	}
	for _, tool := range []struct {
		path               *string
		name, load, source string
	}{
		{&o.etcdutl, "etcdutl", footprintName, "go.etcd.io/etcd/etcdutl/v3"},
		{&o.benchmark, "benchmark", etcdToolName, "go.etcd.io/etcd/v3/tools/benchmark"},
	} {
		if *tool.path == "" && slices.ContainsFunc(long, func(s *section) bool { return s.Name == tool.load }) {
			*tool.path = filepath.Join(o.programs, tool.name)
			if err := compile(ctx, *tool.path, etcdModule(root), tool.source); err != nil {
				return err
			}
		}
	}

	var r report
	if r.Machine, err = describe(root, dir, products); err != nil {
		return err
	}
	if o.pair {
		r.Machine.Etcd = o.baseline
	}
	r.Members = o.members
	r.Names = [2]string{products[0].name, products[1].name}
	progress("%v", r.Machine)
	if o.peers {
		return comparePeers(ctx, o, products, r.Machine, dir)
	}
	docs.setMachine(r.Machine, o)
	if !onlyApplications { // they do not use the minimal client
		if r.Floor, err = measureFloor(ctx, o); err != nil {
			return err
		}
	}
	for _, c := range chosen {
		if ctx.Err() != nil {
			break
		}
		row, err := compare(ctx, o, c, products, dir)
		if err != nil {
			r.fail(c.name, err)
			continue
		}
		r.Loads = append(r.Loads, row)
	}
	for _, l := range long {
		if ctx.Err() != nil {
			break
		}
		err := l.compare(ctx, o, products, baseline, dir)
		if ctx.Err() == nil {
			err = errors.Join(err, docs.setSection(l, err != nil))
		}
		if err == nil && o.chart != "" && l.Grows != "" && checkOthers(l.Others) == nil {
			err = writeChart(filepath.Join(o.chart, l.Name+".svg"), l.panel())
		}
		if err != nil {
			r.fail(l.Name, err)
		}
		r.Sections = append(r.Sections, l)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	if !o.busy {
		r.withholdBusy()
	}
	if o.json {
		encoder := json.NewEncoder(os.Stdout)
		encoder.SetIndent("", "  ")
		err = encoder.Encode(r)
	} else {
		_, err = os.Stdout.WriteString(r.markdown())
	}
	return errors.Join(err, r.failures())
}

// longGroup takes too long for the default, and v2Group requires an etcd that
// is not built here. headlineGroup is printed first; the manual shows it and
// manualGroup.
const (
	headlineGroup = "headline"
	manualGroup   = "manual"

	longGroup = "long"
	v2Group   = "v2"

	kubernetesGroup = "kubernetes" // loads whose size a user must choose
)

func sections(o options) []*section {
	nodes, stalls := kubernetesSections(o)
	all := []*section{bigSection(o), watchIdle(o), watchBehind(o), leaseExpiry(o), idleConnections(o), flat(o), longPolls(o), authCost(o), logins(o), manyUsers(o), savingSnapshots(o), savingChanges(o), followerLag(o), distantStandby(), sharedConnection(o), nodes, stalls, largeStore(o), replacement(o), putTails(o), manyPods(o), failoverTimes(o),
		moreKeys(o), largerValues(), moreWatchers(o), hotKey(), moreConnections(o), moreMembers(), proxies(o),
		readReplica(), steady(o), saturated(o), slowDisk(o), otherRequests(o), footprint(o), etcdTool(o), smallStore(o),
		burst(o, "burst", false), burst(o, "burst-compacted", true)}
	return slices.Concat(all, fleetSections(o), applicationSections(o))
}

func (s *section) group() string {
	switch {
	case s.in != "":
		return s.in
	case s.v2:
		return v2Group
	case strings.HasPrefix(s.Name, "auth-"):
		return "auth"
	case strings.HasPrefix(s.Name, "data-"):
		return "data"
	case s.Grows != "":
		return "scale"
	}
	return longGroup
}

// group returns the group of a load for --only.
func (c comparison) group() string {
	switch {
	case c.v2:
		return v2Group
	case c.members > 0:
		return "cluster"
	case c.secure:
		return "tls"
	case strings.HasPrefix(c.name, "watch-"):
		return "watch"
	case strings.HasPrefix(c.name, "lease-"):
		return "lease"
	}
	return "kv"
}

// choose returns the loads whose names or groups are in --only.
func choose(o options) (chosen []comparison, long []*section, err error) {
	all, alsoLong := comparisons(o), sections(o)
	if o.only == "" {
		return slices.DeleteFunc(all, func(c comparison) bool { return c.v2 }),
			slices.DeleteFunc(alsoLong, func(s *section) bool { return s.group() != headlineGroup }), nil
	}
	for name := range strings.SplitSeq(o.only, ",") {
		known := false
		for _, c := range all {
			if c.name == name || c.group() == name {
				chosen, known = append(chosen, c), true
			}
		}
		for _, s := range alsoLong {
			if s.Name != name && s.group() != name {
				continue
			}
			if o.members > 1 && !s.cluster && s.in == "" {
				return nil, nil, fmt.Errorf("%s requires clusters of one member", s.Name)
			}
			long, known = append(long, s), true
		}
		if !known {
			return nil, nil, fmt.Errorf("unknown load %q: --list prints all names", name)
		}
	}
	return chosen, long, nil
}

func moduleRoot() (string, error) {
	out, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	file := strings.TrimSpace(string(out))
	if filepath.Base(file) != "go.mod" {
		return "", errors.New("the working directory must be in the module")
	}
	return filepath.Dir(file), nil
}

// build builds the programs that are not given as flags.
func build(ctx context.Context, o options, root, dir string) ([2]product, error) {
	products := [2]product{{name: "kvorum", binary: o.kvorum}, {name: "etcd", column: etcdColumn, binary: o.etcd}}
	secure, err := newCertificate(dir)
	if err != nil {
		return products, err
	}
	products[0].secure, products[1].secure = secure, secure // removed later for loads without TLS
	for i, from := range [2]struct{ folder, source string }{
		{root, "./cmd/kvorum"},
		{etcdModule(root), "go.etcd.io/etcd/server/v3"},
	} {
		p := &products[i]
		if p.column == etcdColumn && o.pair {
			continue
		}
		if p.binary != "" {
			if _, err := exec.LookPath(p.binary); err != nil {
				return products, err
			}
			continue
		}
		p.binary = filepath.Join(o.programs, p.name)
		if err := compile(ctx, p.binary, from.folder, from.source); err != nil {
			return products, err
		}
	}
	return products, nil
}

func etcdModule(root string) string { return filepath.Join(root, "test", "bench", "etcd") }

// compile builds a package of the module in folder.
func compile(ctx context.Context, binary, folder, source string) error {
	progress("building %s", filepath.Base(binary))
	command := program.Go(ctx, folder, "build", "-o", binary, source)
	command.Stdout, command.Stderr = os.Stderr, os.Stderr
	if err := command.Run(); err != nil {
		return fmt.Errorf("build %s: %w", filepath.Base(binary), err)
	}
	return nil
}

// respond runs the floor server: it prints its address, and answers until ctx
// ends.
func respond(ctx context.Context) error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Println(listener.Addr())
	return floor.Responder{}.Serve(ctx, listener)
}

// progress prints to standard error: standard output is for the report.
func progress(format string, arguments ...any) {
	fmt.Fprintf(os.Stderr, "%s  %s\n", time.Now().Format(time.TimeOnly), fmt.Sprintf(format, arguments...))
}
