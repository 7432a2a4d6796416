package backups

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/protocol/extension"
	"github.com/kvorum/kvorum/internal/system/shell"
)

// SnapshotCommand returns the command snapshot. It has restore only with Hooks.Restore.
func SnapshotCommand(a *cli.App) *cobra.Command {
	var identity string
	status := &cobra.Command{
		Use:     "status FILE",
		Short:   "Show the revision, the number of keys and the size of a snapshot",
		Example: "{{program}} snapshot status backup.db -w table",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("snapshot status requires exactly one argument")
			}
			return withFile(a, cmd, args[0], identity, func(f *etcdfile.File) error {
				s, err := f.Status()
				if err != nil {
					return err
				}
				return a.Print(cmd, snapshotStatusOutput(s))
			})
		},
	}
	identityFlag(a, status, &identity)
	save := cli.Narrated(&cobra.Command{
		Use:   "save FILE",
		Short: "Save the data of the cluster to a file",
		Long: `Save all keys with their history, leases, users and roles to a file, which etcd can
restore too. The file appears only once it is complete, verified and on disk.

A pipe or device receives the data as they arrive, and so does standard output if kvorum
is given - as FILE. Only the exit code then shows that the snapshot is complete.`,
		Example: "{{program}} snapshot save backup.db",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("snapshot save expects one argument")
			}
			return saveSnapshot(a, cmd, args[0])
		},
	})
	cmd := cli.Family(&cobra.Command{
		Use:     "snapshot",
		Short:   "Save and restore the data of a cluster: save, status, restore",
		Example: "{{program}} snapshot save backup.db",
	}, save, status)
	a.Hooks.Restore.WhenSet(func(r cli.Restorer) { a.AddBelow(cmd, restoreCommand(a, r)) })
	return cmd
}

// HashFileCommand returns the command hashkv.
func HashFileCommand(a *cli.App) *cobra.Command {
	var revision int64
	var identity string
	cmd := &cobra.Command{
		Use:     "hashkv FILE",
		Short:   "Print the hash of the keys in a snapshot, for comparison with a server's",
		Example: "{{program}} hashkv backup.db --rev=4711",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return &exit.Failure{Code: exit.Usage, Err: errors.New("hashkv requires exactly one argument")}
			}
			return withFile(a, cmd, args[0], identity, func(f *etcdfile.File) error {
				h, err := f.HashKV(revision)
				if err != nil {
					return err
				}
				return a.Print(cmd, fileHashOutput(h))
			})
		},
	}
	cmd.Flags().Int64Var(&revision, "rev", 0, "last revision to hash; 0 is the newest")
	identityFlag(a, cmd, &identity)
	return cmd
}

// identityFlag adds --identity, except under the names of etcd's tools.
func identityFlag(a *cli.App, cmd *cobra.Command, file *string) {
	if !isEtcdTool(a) {
		cmd.Flags().StringVar(file, "identity", "", "file with the age private key for an encrypted backup")
	}
}

func isEtcdTool(a *cli.App) bool { return a.Called == cli.Etcdctl || a.Called == cli.Etcdutl }

// withFile passes a database file to do. A wrong checksum is an error, except for etcd's tools, which accept it.
func withFile(a *cli.App, cmd *cobra.Command, name, identity string, do func(*etcdfile.File) error) error {
	file, err := etcdfile.OpenSnapshot(cmd.Context(), name, etcdfile.SnapshotOptions{IdentityFile: identity})
	if err != nil {
		return err
	}
	defer file.Close()
	f, err := etcdfile.Open(file, file.Size)
	if err == nil {
		err = do(f)
	}
	if err == nil {
		if wrong := f.CheckHash(file); wrong != nil && !errors.Is(wrong, etcdfile.ErrNoHash) {
			if !isEtcdTool(a) {
				return fmt.Errorf("a restore would reject %s: %w; use another copy, or restore it with --skip-hash-check", name, wrong)
			}
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: a restore would reject %s: %v\n", name, wrong)
		}
	}
	if errors.Is(err, etcdfile.ErrDamaged) {
		return fmt.Errorf("%s: %w", name, err)
	}
	return err
}

func saveSnapshot(a *cli.App, cmd *cobra.Command, name string) error {
	cfg, err := a.Config(cmd)
	if err != nil {
		return err
	}
	to, err := newTarget(a, cmd, name)
	if err != nil {
		return err
	}
	if len(cfg.Endpoints) > 1 && !isEtcdTool(a) {
		if endpoint := upToDate(cmd.Context(), a, cfg); endpoint != "" {
			cfg = a.Only(cfg, endpoint)
		} else {
			cmd.PrintErrln("No endpoint has confirmed that it is up to date.")
		}
	}
	if len(cfg.Endpoints) > 1 {
		return &exit.Failure{
			Code: exit.BadArgs,
			Err:  fmt.Errorf("snapshot must be requested to one selected node, not multiple %v", cfg.Endpoints),
			Hint: "Name one member in place of that list: --endpoints " + shell.Quote(cfg.Endpoints[0]),
		}
	}
	var version string
	err = a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
		s.WarnWithoutQuorum(ctx)
		// Without the time in them, two snapshots of one state are equal, and restore to the same cluster ID.
		ctx = metadata.AppendToOutgoingContext(ctx, extension.ReproducibleHeader, "true")
		stream, err := pb.NewMaintenanceClient(s.ActiveConnection()).Snapshot(ctx, &pb.SnapshotRequest{})
		if err != nil {
			return err
		}
		return to.write(func(file io.Writer) error {
			version, err = receiveSnapshot(a, cmd, stream, file)
			return err
		})
	}, cli.Needs(rights.Backup), cli.To(cfg), cli.NoDeadline)
	if err != nil {
		return err
	}
	cli.SetResult(cmd, cli.Object{"file": name, "endpoint": cfg.Endpoints[0], "version": version})
	fmt.Fprintf(to.messages(), "Snapshot saved at %s\n", name)
	if version != "" {
		fmt.Fprintf(to.messages(), "Server version %s\n", version)
	}
	return nil
}

// upToDate returns the first endpoint that confirms a linearizable read, or "". A member that is cut off would send an
// outdated snapshot without any error.
func upToDate(ctx context.Context, a *cli.App, cfg clientv3.Config) (first string) {
	ctx, cancel := context.WithTimeout(ctx, a.CommandTimeout)
	defer cancel()
	var requests sync.WaitGroup
	var once sync.Once
	for _, endpoint := range cfg.Endpoints {
		requests.Go(func() {
			if h, _ := cli.ReadHealth(ctx, endpoint, a.Only(cfg, endpoint).TLS, false); h.HasQuorum() {
				once.Do(func() { first = endpoint })
				cancel()
			}
		})
	}
	requests.Wait()
	return first
}

// receiveSnapshot writes a snapshot to a file, verifies its hash, and returns the version
// of its format.
func receiveSnapshot(a *cli.App, cmd *cobra.Command, stream pb.Maintenance_SnapshotClient, file io.Writer) (version string, err error) {
	w := bufio.NewWriterSize(file, 1<<20)
	hash := etcdfile.NewStreamHash()
	var size int64
	var progress tty.Bar
	for {
		m, err := stream.Recv()
		if err == io.EOF {
			break
		}
		if err != nil {
			return "", rpctypes.Error(err)
		}
		if size == 0 {
			progress = tty.NewBar(cmd, "saving", int64(len(m.Blob))+int64(min(m.RemainingBytes, 1<<62)), "B")
			defer progress.Finish()
		}
		version = m.Version
		size += int64(len(m.Blob))
		progress.Set(size)
		if _, err := w.Write(m.Blob); err != nil {
			return "", err
		}
		_, _ = hash.Write(m.Blob)
	}
	if err := hash.Check(); err != nil {
		return "", err
	}
	return version, w.Flush()
}

func snapshotStatusOutput(s etcdfile.Status) printer.Output {
	table := func() (header []string, rows [][]string) {
		return []string{"hash", "revision", "total keys", "total size", "version"}, [][]string{{
			fmt.Sprintf("%x", s.Hash), fmt.Sprint(s.Revision), fmt.Sprint(s.Keys), humanize.Bytes(uint64(s.Size)), s.Version,
		}}
	}
	return printer.Output{
		JSON:   s,
		Simple: printer.Joined(table),
		Table:  table,
		Fields: func(p *printer.Printer) {
			p.Field("Hash", s.Hash)
			p.Field("Revision", s.Revision)
			p.Field("Keys", s.Keys)
			p.Field("Size", s.Size)
			p.Field("Version", s.Version)
		},
	}
}

func fileHashOutput(h etcdfile.HashKV) printer.Output {
	table := func() (header []string, rows [][]string) {
		return []string{"hash", "hash revision", "compact revision"}, [][]string{{
			fmt.Sprint(h.Hash), fmt.Sprint(h.Revision), fmt.Sprint(h.Compacted),
		}}
	}
	return printer.Output{
		JSON:   h,
		Simple: printer.Joined(table),
		Table:  table,
		Fields: func(p *printer.Printer) {
			p.Field("Hash", h.Hash)
			p.Field("Hash revision", h.Revision)
			p.Field("Compact revision", h.Compacted)
		},
	}
}
