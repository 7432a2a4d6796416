package folders

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/internal/folder"
)

// shownMax is how many differences apply shows. People read no more, and a diff of many keys takes longer than
// writing them.
const shownMax = 100

type applyFlags struct {
	source                            string
	input                             sourceFlags
	prune, force, dryRun, exitCode, y bool
	trim, full, allKeys, hideValues   bool
}

func ApplyCommand(a *app.App) *cobra.Command {
	var flags applyFlags
	cmd := &cobra.Command{
		Use:     "apply <directory|file|-> <folder>",
		Short:   "Make a folder of keys equal to files, or to a document",
		GroupID: cli.GroupFolders,
		Long: `Compare the keys of a folder with a document or a directory of files, show
the difference, and write it: at one revision, unless it exceeds the limits of a transaction.

A document is YAML, JSON, .env, TOML, INI or .properties, or the output of "consul kv export" or
"etcdctl get -w json". A list becomes the keys name/0, name/1 and so on, and is replaced as a whole.

On a terminal, the command asks before it writes. Keys that the document does not have stay,
unless --prune is given. If the document is an export, and somebody has changed one of these keys in the
store since then, nothing is written without --force.`,
		Example: `
{{program}} export /config/ config.yaml && vi config.yaml
{{program}} apply config.yaml /config/
{{program}} apply config /config/ --prune --dry-run --exit-code   # for CI: 8 if there is a difference`,
		Args: app.Between(1, 2, "a file or directory, and a folder"),
		RunE: func(cmd *cobra.Command, args []string) error {
			source, target := "-", args[len(args)-1]
			if len(args) == 2 {
				source = args[0]
			}
			flags.source = source
			if target == "" && flags.prune && !flags.allKeys { // most likely a variable that is not set
				return &exit.Failure{
					Code: exit.BadArgs,
					Err:  errors.New(`the folder "" is every key of the store, and --prune deletes those that the document does not have`),
					Hint: "Name a folder, such as /config/. If you mean every key, add --all-keys.",
				}
			}
			want, err := readSource(a, cmd, source, FolderPrefix(target), flags.input)
			if err != nil {
				return err
			}
			return a.WithClient(cmd, func(ctx context.Context, c *clientv3.Client) error {
				return apply(ctx, a, cmd, c, want, FolderPrefix(target), flags)
			})
		},
	}
	fs := cmd.Flags()
	flags.input.register(cmd)
	fs.BoolVar(&flags.prune, "prune", false, "delete the keys that the document does not have")
	fs.BoolVar(&flags.allKeys, "all-keys", false, `with --prune: permit the folder "", which is every key of the store`)
	fs.BoolVar(&flags.force, "force", false, "write also if keys were changed in the store since the export")
	fs.BoolVar(&flags.dryRun, "dry-run", false, "show the difference, and change nothing")
	fs.BoolVar(&flags.exitCode, "exit-code", false, "with --dry-run: exit with 8 if there is a difference")
	fs.BoolVarP(&flags.y, "yes", "y", false, "do not ask")
	fs.BoolVar(&flags.trim, "trim", false, "leave out a line break at the end of a value, which editors add, unless the store has one there")
	fs.BoolVar(&flags.full, "full", false, "show all differences, not only the first hundred")
	fs.BoolVar(&flags.hideValues, "hide-values", false, "show only the names of the keys that differ, as for a CI log")
	return cmd
}

// apply makes the keys with a prefix equal to want.
func apply(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, doc folder.Document, prefix string, flags applyFlags) (err error) {
	want := doc.Folder
	now, revisions, err := readFolder(ctx, a, cmd, c, prefix, 0)
	if err != nil {
		return err
	}
	adoptHistory(ctx, cmd, c, &want)
	if want.Revision > now.Revision {
		warnf(cmd, "the export has revision %d and this cluster only %d, so recent changes are not detected.",
			want.Revision, now.Revision)
		want.Revision = 0
	}
	p := &printer.Printer{Writer: bufio.NewWriter(cmd.OutOrStdout())}
	defer p.Finish(&err)
	where := "below " + prefix
	if prefix == "" {
		where = "in the whole store"
	}

	// What differs, and the keys of the store that the document does not have.
	var puts, deletions, kept []string
	var large []change
	lineBreaks := 0
	for _, name := range want.Names() {
		w, n := want.Keys[name], now.Keys[name]
		if flags.trim && !bytes.HasSuffix(n.Value, []byte("\n")) {
			w.Value = withoutLineBreak(w.Value)
			want.Keys[name] = w
		}
		if _, exists := now.Keys[name]; exists && bytes.Equal(w.Value, n.Value) && (w.Lease == 0 || n.Lease != 0) {
			continue // a document without leases says nothing about them
		}
		if bytes.Equal(bytes.TrimSuffix(w.Value, []byte("\n")), n.Value) && len(n.Value) > 0 {
			lineBreaks++
		}
		puts = append(puts, name)
		if len(name)+len(w.Value) >= probedBytesMin {
			large = append(large, change{op: clientv3.OpPut(prefix+name, string(w.Value))})
		}
	}
	if err := checkSize(ctx, a, c, large); err != nil { // before the difference is shown, and also in a dry run
		return err
	}
	leased := 0 // not pruned: running programs own them
	for _, name := range now.Names() {
		switch _, wanted := want.Keys[name]; {
		case wanted:
		case !flags.prune && !doc.Replaces(name, now.Keys[name].Value):
			kept = append(kept, name)
		case now.Keys[name].Lease != 0:
			leased++
		default:
			deletions = append(deletions, name)
		}
	}
	value := func(f folder.Folder, name string) []byte { // nil: the key does not exist
		if e, exists := f.Keys[name]; exists {
			return append([]byte{}, e.Value...)
		}
		return nil
	}
	all := slices.Concat(deletions, puts) // what is lost is shown first
	shown := all[:min(len(all), shownMax)]
	if flags.full {
		shown = all
	}
	for _, name := range shown {
		showChange(p, name, value(now, name), value(want, name), flags.hideValues)
	}
	if more := len(all) - len(shown); more > 0 {
		p.Linef("%s not shown: --full shows all.", printer.Plural(more, "more difference is", "more differences are"))
	}
	if len(kept) > 0 {
		p.Linef("%s %s that the document does not have: --prune deletes them.", printer.Plural(len(kept), "key", "keys"), where)
	}
	if leased > 0 {
		p.Linef("%s with a lease: not deleted, since running programs own them.", printer.Plural(leased, "key", "keys"))
	}
	if lineBreaks > 0 {
		p.Linef("%s only by a line break at the end, which editors add: --trim removes it.", printer.Plural(lineBreaks, "value differs", "values differ"))
	}
	if len(all) == 0 {
		p.Linef("No difference.")
		return nil
	}
	what := describeChanges(len(puts), len(deletions))
	if !flags.force {
		if err := checkUnchanged(ctx, a, cmd, c, want, now, revisions, prefix, all); err != nil {
			return err
		}
	}
	if flags.dryRun {
		p.Linef("This would %s %s.", what, where)
		if flags.exitCode {
			return &exit.Failure{Code: exit.Differs}
		}
		return nil
	}
	if err := p.Flush(); err != nil {
		return &exit.Failure{Code: exit.IO, Err: err}
	}
	if !flags.y {
		if err := agree(cmd, fmt.Sprintf("%s%s %s?", strings.ToUpper(what[:1]), what[1:], where)); err != nil {
			return err
		}
	}

	entries := make([]folder.Entry, 0, len(puts))
	for _, name := range puts {
		entries = append(entries, want.Keys[name])
	}
	leases, err := grantLeases(ctx, a, c, entries)
	if err != nil {
		return err
	}
	changes := make([]change, 0, len(all))
	for _, name := range puts {
		e, lease := want.Keys[name], clientv3.WithLease(leases[want.Keys[name].Lease])
		if e.Lease == 0 && now.Keys[name].Lease != 0 {
			lease = clientv3.WithIgnoreLease()
		}
		changes = append(changes, change{clientv3.OpPut(prefix+name, string(e.Value), lease), revisions[name]})
	}
	for _, name := range deletions {
		changes = append(changes, change{clientv3.OpDelete(prefix + name), revisions[name]})
	}
	done, err := commit(ctx, a, cmd, c, changes, false)
	if done.changes() > 0 {
		defer showUndo(a, p, prefix, done)
	}
	if err != nil {
		return unfinished(done, len(changes), err)
	}
	done.report(p, fmt.Sprintf("Changed %s %s", printer.Plural(len(changes), "key", "keys"), where))
	if lineBreaks > 0 {
		p.Linef("The line breaks are in the store now, where --trim keeps them: undo this before you add it.")
	}
	if want.Revision == 0 || flags.source == "-" {
		return nil
	}
	if doc.UTF16 || flags.input.options.Document != 0 {
		p.Linef("The revision in %s cannot be updated: export again before the next change.", flags.source)
		return nil
	}
	if others, err := othersChanged(ctx, a, cmd, c, want, prefix, done.last); err != nil {
		return err
	} else if others > 0 {
		p.Linef("Others have changed %s %s meanwhile: export again before you go on.", printer.Plural(others, "key", "keys"), where)
		return nil
	}
	if err := flags.noteRevision(done.last, want.History); err != nil {
		return err
	}
	p.Linef("The revision in %s is %d now.", flags.source, done.last)
	return nil
}

// othersChanged returns how many keys others have changed between the revision of an export and another one, such that
// the document does not show it.
func othersChanged(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, want folder.Folder, prefix string, at int64) (n int, err error) {
	now, revisions, err := readFolder(ctx, a, cmd, c, prefix, at)
	for name, e := range now.Keys {
		if w, known := want.Keys[name]; revisions[name] > want.Revision && !(known && bytes.Equal(w.Value, e.Value)) {
			n++
		}
	}
	for name := range want.Keys {
		if _, exists := now.Keys[name]; !exists {
			n++
		}
	}
	return n, err
}

// withoutLineBreak returns a text without the line break at its end. Bytes that are no text stay as they are.
func withoutLineBreak(value []byte) []byte {
	line, ended := bytes.CutSuffix(value, []byte("\n"))
	if !ended || !utf8.Valid(line) || bytes.IndexByte(line, 0) >= 0 {
		return value
	}
	return bytes.TrimSuffix(line, []byte("\r"))
}

// revisionLine is where a document says of which revision it is.
var revisionLine = regexp.MustCompile(`(?m)^(revision: |# revision: |\s*\{?\s*"revision":\s*)\d+`)

// noteRevision writes into an export that the store is equal to it as of a revision. Otherwise, the next apply
// would take these changes for those of another client.
func (f applyFlags) noteRevision(revision int64, history string) error {
	file := f.source
	if isDirectory(file) {
		file = filepath.Join(file, folder.StateFile)
	}
	text, err := os.ReadFile(file)
	text = folder.ReplaceHistory(text, history)
	if at := revisionLine.FindSubmatchIndex(text); err == nil && at == nil {
		err = errors.New("its revision is not at the beginning of a line, as export writes it")
	} else if err == nil {
		err = folder.ReplaceFile(file, slices.Concat(text[:at[3]], fmt.Append(nil, revision), text[at[1]:]))
	}
	if err != nil {
		return &exit.Failure{Code: exit.IO, Err: fmt.Errorf("all keys were written, but not the revision %d into %s: %w", revision, file, err), Hint: "The next apply needs --force, or a new export."}
	}
	return nil
}

// describeChanges returns what is going to happen: "change 3 keys and delete 1".
func describeChanges(puts, deletions int) string {
	switch {
	case deletions == 0:
		return "change " + printer.Plural(puts, "key", "keys")
	case puts == 0:
		return "delete " + printer.Plural(deletions, "key", "keys")
	}
	return fmt.Sprintf("change %s and delete %d", printer.Plural(puts, "key", "keys"), deletions)
}

// checkUnchanged returns an error if keys that are going to be written were changed in the store
// since the revision of the export.
func checkUnchanged(ctx context.Context, a *app.App, cmd *cobra.Command, c *clientv3.Client, want, now folder.Folder, revisions map[string]int64, prefix string, names []string) error {
	if want.Revision == 0 || want.Revision >= now.Revision {
		return nil
	}
	var changed, missing []string
	for _, name := range names {
		if revisions[name] > want.Revision {
			changed = append(changed, name)
		} else if revisions[name] == 0 {
			missing = append(missing, name)
		}
	}
	if len(missing) > 0 { // new in the document, or deleted in the store
		existed := map[string]bool{}
		_, err := readKeys(ctx, a, c, prefix, want.Revision, func(kv *mvccpb.KeyValue, _ int64) error {
			existed[strings.TrimPrefix(string(kv.Key), prefix)] = true
			return nil
		}, clientv3.WithKeysOnly())
		if errors.Is(err, rpctypes.ErrCompacted) {
			warnf(cmd, "revision %d is compacted, so keys that were deleted since the export cannot be told from "+
				"new ones: %s would be created.", want.Revision, printer.Plural(len(missing), "key", "keys"))
		} else if err != nil {
			return err
		}
		for _, name := range missing {
			if existed[name] {
				changed = append(changed, name)
			}
		}
	}
	if len(changed) == 0 {
		return nil
	}
	slices.Sort(changed)
	shown := folder.PrintableLine(strings.Join(changed[:min(len(changed), 10)], ", "))
	if len(changed) > 10 {
		shown += ", …"
	}
	return &exit.Failure{
		Code: exit.Error,
		Err:  fmt.Errorf("%s in the store since the export of revision %d: %s", printer.Plural(len(changed), "key was changed", "keys were changed"), want.Revision, shown),
		Hint: "Export to another file or directory and repeat your changes there, or add --force to replace the values of the store.",
	}
}
