package folders

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/clientcmd/history"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/view"
	"github.com/kvorum/kvorum/internal/feature/lock"
	"github.com/kvorum/kvorum/internal/feature/release/fileformat"
	"github.com/kvorum/kvorum/internal/feature/release/folder"
	"github.com/kvorum/kvorum/internal/feature/release/plan"
	"github.com/kvorum/kvorum/internal/system/shell"
)

var formatUsage = folder.Writable.WithDirectory().String() + " (default: by the file name)"

// DotfilesUsage describes the flag --dotfiles of the commands that write a directory.
const DotfilesUsage = "in a directory, write a key such as .env under that name, instead of %2Eenv"

// formatFor returns the format of a document or directory.
func formatFor(a *cli.App, path, given string) (fileformat.Format, error) {
	switch format, known := folder.FormatOf(path); {
	case given != "":
		if f := fileformat.Format(given); folder.Writable.WithDirectory().Has(f) {
			if f == fileformat.Directory && path == "-" {
				return "", exit.BadArgsf("--format dir needs the name of a directory")
			}
			return f, nil
		}
		return "", exit.BadArgsf("unknown format %q: must be %s", given, formatUsage)
	case path == "-" && a.WriteOut == printer.FormatJSON:
		return fileformat.JSON, nil
	case path == "-":
		return fileformat.YAML, nil
	case known && !isDirectory(path):
		return format, nil
	}
	return fileformat.Directory, nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// ExportCommand returns the command export.
func ExportCommand(a *cli.App) *cobra.Command {
	var format string
	var at history.RevisionFlag
	var shape exportForm
	var skipLeases, skipTTL, noRevision, dotfiles bool
	cmd := &cobra.Command{
		Use:   "export <folder> [directory|file|-]",
		Short: "Write a folder of keys to files, or to one document",
		Long: `Write the keys of a folder, as of one revision, to a document (` + folder.Writable.Extensions("or") + `), or each to
a file in a directory. Without a name, the document is printed as YAML.

In a directory, files are replaced if their key has changed, and deleted if it no longer exists.
Files that the command has not written stay. The directory must be empty the first time, and belongs
to one folder.`,
		Example: `
{{program}} export /config/                        # YAML
{{program}} export /config/ config.json
{{program}} export /config/ config                 # a directory with a file for each key
{{program}} export /config/ --at "1 hour ago" before.yaml`,
		Args: cli.Between(1, 2, "a folder, and a file or directory"),
		RunE: func(cmd *cobra.Command, args []string) error {
			target := "-"
			if len(args) > 1 {
				target = args[1]
			}
			prefix := FolderPrefix(args[0])
			printsResult := cli.WantsJSON(cmd)
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				revision, err := at.Resolve(s.Getter(ctx))
				if err != nil {
					return err
				}
				form, err := formatFor(a, target, format)
				if err == nil {
					err = shape.check(form)
				}
				if err != nil {
					return err
				}
				_, looksLikeDocument := fileformat.OfInput(target)
				if looksLikeDocument && form == fileformat.Directory && format == "" && !isDirectory(target) {
					warnf(cmd, "%s becomes a directory: export writes only %s documents.", target, folder.Writable.Extensions("and"))
				}
				source := readFolder(a, cmd, s.Client, prefix, revision)
				e := exporter{
					form: folder.Form{
						Format: form, Title: folder.ExportTitle(prefix),
						Nested: shape.nested, EnvPrefix: shape.envPrefix,
					},
					files:      folder.Folder{Prefix: prefix, Dotfiles: dotfiles},
					skipLeases: skipLeases, skipTTL: skipTTL,
				}
				var h heap
				defer h.restore()
				read := func() error { return e.read(ctx, source, revision, &h) }
				if revision == 0 {
					err = view.Reread(read)
				} else {
					err = read()
				}
				if err != nil {
					return err
				}
				if !noRevision {
					e.list.Revision = source.revision
					if target != "" && target != "-" {
						e.list.History = cli.LineageOf(ctx, s.Client).ID.String()
					}
				}
				if err := e.write(cmd, target, source.revision); err != nil || target == "-" || !printsResult {
					return err
				}
				return a.Print(cmd, printer.Output{JSON: cli.Object{"file": target, "keys": e.keys, "revision": source.revision}})
			}, cli.NoDeadline, cli.Needs(rights.Read(rights.Prefix(prefix))))
		},
	}
	at.Register(cmd.Flags(), "at", "export an earlier state")
	shape.register(cmd.Flags())
	cmd.Flags().StringVar(&format, "format", "", formatUsage)
	cmd.Flags().BoolVar(&skipLeases, "skip-leases", false, "omit keys with a lease, which running programs own")
	cmd.Flags().BoolVar(&dotfiles, "dotfiles", false, DotfilesUsage)
	registerSkipTTL(cmd.Flags(), &skipTTL)
	cmd.Flags().BoolVar(&noRevision, "no-revision", false, "omit the revision, for files in Git: apply then also replaces keys that were changed in the store")
	cli.CompleteValues(cmd, "format", folder.Writable.WithDirectory().Names()...)
	return cmd
}

// An exporter collects an export. Nothing is written before all keys are read, so that an error cannot leave a
// truncated document in a pipe.
type exporter struct {
	form  folder.Form
	list  folder.List   // the revision, and the keys of a document
	files folder.Folder // the keys of a directory
	keys  int

	skipLeases, skipTTL bool
}

// omits reports whether a key is left out of the export of the folder with a prefix.
func (e *exporter) omits(k plan.Key, prefix string) bool {
	// A lock adds a record of its client, which is not the user's data. It must not fail an export under that lock.
	isLockRecord := strings.HasPrefix(k.Name, lock.ClientPrefix) && !strings.HasPrefix(prefix, lock.ClientPrefix)
	holdsLeases := e.form.Format != fileformat.Env && !e.form.Nested
	skipsLease := e.skipLeases || (isLockRecord && !holdsLeases)
	return (k.Expires && e.skipTTL) || (k.Lease != 0 && skipsLease)
}

// read replaces the collected keys with those at a revision; 0 is the newest.
func (e *exporter) read(ctx context.Context, r *reader, revision int64, h *heap) error {
	r.revision, e.list, e.files.Keys, e.keys = revision, folder.List{}, map[string]folder.Entry{}, 0
	if err := r.pin(ctx); err != nil {
		return err
	}
	if r.count > largeExport {
		h.compact()
	}
	add := func(name string, entry folder.Entry) { e.files.Keys[name] = entry }
	if e.form.Format != fileformat.Directory {
		add = e.list.Add
		e.list.Grow(int(r.count))
	}
	ttls, expiring := map[int64]int64{0: 0}, 0
	for k, err := range r.folder(ctx).Keys {
		if err != nil {
			return err
		}
		if e.omits(k, r.prefix) {
			continue
		}
		if _, known := ttls[k.Lease]; !known {
			ask, cancel := context.WithTimeout(ctx, r.a.CommandTimeout)
			lease, err := r.c.TimeToLive(ask, clientv3.LeaseID(k.Lease))
			cancel()
			if err != nil {
				return err
			}
			ttls[k.Lease] = lease.GrantedTTL
		}
		if k.Expires {
			expiring++
		}
		add(k.Name[len(r.prefix):], folder.Entry{Value: k.Value, Lease: k.Lease, TTL: ttls[k.Lease]})
		e.keys++
	}
	if e.keys == 0 {
		return &exit.Failure{Code: exit.NotFound, Err: fmt.Errorf("there are no keys below %q", r.prefix)}
	}
	if expiring > 0 {
		warnf(r.cmd, "%s a TTL, which an export does not record: --skip-ttl omits them.",
			printer.Plural(expiring, "key has", "keys have"))
	}
	return nil
}

// write writes the export, and says so on standard error unless it is printed.
func (e *exporter) write(cmd *cobra.Command, target string, at int64) error {
	failed := func(err error) error {
		if err != nil {
			return &exit.Failure{Code: exit.IO, Err: err}
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "Exported %s as of revision %d to %s\n", printer.Plural(e.keys, "key", "keys"), at, target)
		return nil
	}
	if e.form.Format == fileformat.Directory {
		e.files.Revision, e.files.History = e.list.Revision, e.list.History
		c, err := folder.WriteWith(folder.WriteOptions{Replacer: replacer(cmd)}, target, e.files, nil)
		if long := (*folder.LongNames)(nil); errors.As(err, &long) {
			return &exit.Failure{Code: exit.IO, Err: err, Hint: "Nothing was written. A document can contain it: {{program}} export " + shell.Quote(e.files.Prefix) + " config.yaml"}
		}
		if err := failed(err); err != nil || c.Deleted == 0 {
			return err
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "Deleted %s\n", printer.Plural(c.Deleted, "file whose key no longer exists", "files whose keys no longer exist"))
		return nil
	}
	write, err := e.list.Document(e.form)
	if err != nil {
		return &exit.Failure{Code: exit.Error, Err: err}
	}
	showWarnings(cmd, e.list.Warnings(e.form))
	if target == "-" {
		if err := write(cmd.OutOrStdout()); err != nil {
			return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("writing the output: %w", err)}
		}
		return nil
	}
	return failed(replacer(cmd).WriteFile(target, write))
}
