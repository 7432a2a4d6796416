// Package dirs implements the commands for the directories of the v2 API: ls, tree, mk and rm.
package dirs

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/cli/tty"
)

// The commands in this file treat keys as files in directories, through the v2
// API.

// Absolute returns the path in args with a leading slash, by default "/".
func Absolute(args []string) string {
	if len(args) == 0 {
		return "/"
	}
	return path.Clean("/" + args[0])
}

// LsCommand returns the command ls.
func LsCommand(a *cli.App) *cobra.Command {
	var recursive, long bool
	cmd := &cobra.Command{
		Use:   "ls [path]",
		Short: "List a directory",
		Args:  cli.AtMost(1),
		Long: `List the paths in a directory. Directories end with a slash.

Every key is a file: the key /config/app/colour is the file colour in the
directory /config/app. Names that begin with "_" are hidden: they are not listed,
but can be read.`,
		Example: `
{{program}} ls
{{program}} ls -r /config        # with all subdirectories
{{program}} ls -l /services      # with modified index, remaining seconds and size`,
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(a, cmd, args, recursive, func(n node) printer.Output {
				return printer.Output{
					Simple: func(p *printer.Printer) { list(p, n, long) },
					Table: func() ([]string, [][]string) {
						return []string{"path", "modified index", "ttl", "size"}, listed(n, nil)
					},
				}
			})
		},
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "list subdirectories recursively")
	cmd.Flags().BoolVarP(&long, "long", "l", false, "print modified index, remaining seconds and size too")
	return cmd
}

// listed appends a row for each file and directory in n.
func listed(n node, rows [][]string) [][]string {
	nodes := n.Nodes
	if !n.Dir {
		nodes = []node{n}
	}
	for _, child := range nodes {
		ttl, size := "", ""
		if child.TTL != 0 {
			ttl = strconv.FormatInt(child.TTL, 10)
		}
		if !child.Dir {
			size = strconv.Itoa(len(child.Value))
		}
		rows = append(rows, []string{child.path(), strconv.FormatUint(child.ModifiedIndex, 10), ttl, size})
		if child.Dir {
			rows = listed(child, rows)
		}
	}
	return rows
}

func list(p *printer.Printer, n node, long bool) {
	for _, row := range listed(n, nil) {
		if long {
			p.Row("%10s %6s %8s  %s", row[1], row[2], row[3], row[0])
		} else {
			p.Name(row[0])
		}
	}
}

// TreeCommand returns the command tree.
func TreeCommand(a *cli.App) *cobra.Command {
	var values bool
	cmd := &cobra.Command{
		Use:   "tree [path]",
		Short: "Print a directory as a tree",
		Args:  cli.AtMost(1),
		Example: `
{{program}} tree
{{program}} tree --values /config     # with the values of the files`,
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			return show(a, cmd, args, true, func(n node) printer.Output {
				return printer.Output{Simple: func(p *printer.Printer) {
					p.Linef("%s", Absolute(args))
					directories, files := tree(p, n.Nodes, "", values)
					p.Linef("\n%s, %s", printer.Plural(directories, "directory", "directories"), printer.Plural(files, "file", "files"))
					if directories+files == 0 && Absolute(args) == "/" {
						fmt.Fprintf(cmd.ErrOrStderr(), "Only keys that begin with / are in directories. For all: %s get --prefix \"\"\n", a.Called)
					}
				}}
			})
		},
	}
	cmd.Flags().BoolVar(&values, "values", false, "print the values of the files")
	return cmd
}

func tree(p *printer.Printer, nodes []node, indent string, values bool) (directories, files int) {
	for i, n := range nodes {
		branch, below := "├── ", "│   "
		if i == len(nodes)-1 {
			branch, below = "└── ", "    "
		}
		if !n.Dir {
			files++
			value := ""
			if values {
				value = fmt.Sprintf(" = %q", n.Value)
			}
			p.Linef("%s%s%s%s", indent, branch, printer.Escape(n.name()), value)
			continue
		}
		directories++
		p.Linef("%s%s%s", indent, branch, printer.Escape(n.name()))
		d, f := tree(p, n.Nodes, indent+below, values)
		directories, files = directories+d, files+f
	}
	return directories, files
}

// MkCommand returns the command mk.
func MkCommand(a *cli.App) *cobra.Command {
	var (
		directory, inOrder bool
		ttl                int64
	)
	cmd := &cobra.Command{
		Use:   "mk <path> [value]",
		Short: "Create a file or a directory",
		Long: `Create a file or, if the path ends with a slash, a directory, with its parent
directories, and print its path. It is an error if it exists: of several clients
that create the same file, one succeeds.`,
		Example: `
{{program}} mk /config/app/colour blue
{{program}} mk /services/web/                          # a directory
{{program}} mk --ttl=30 /services/web/n1 10.0.0.1:80   # for 30 seconds
{{program}} mk --in-order /queue "resize 1.jpg"        # with a name that sorts after all others in /queue
{{program}} mk /config/app/settings < settings.yaml`,
		SuggestFor:        []string{"mkdir", "setdir", "updatedir"},
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 {
				return exit.BadArgsf("mk takes a path and a value")
			}
			form := url.Values{}
			directory = directory || (strings.HasSuffix(args[0], "/") && !inOrder)
			switch {
			case directory && (len(args) == 2 || inOrder):
				return exit.BadArgsf("a directory has no value and cannot be created with --in-order")
			case directory:
				form.Set("dir", "true")
			case len(args) == 2:
				form.Set("value", args[1])
			default:
				value, err := tty.ReadValue(cmd, "PATH", cli.FormBytesMax)
				if err != nil {
					return err
				}
				form.Set("value", value)
			}
			if cmd.Flags().Changed("ttl") {
				if ttl <= 0 {
					return exit.BadArgsf("--ttl must be a positive number of seconds")
				}
				form.Set("ttl", strconv.FormatInt(ttl, 10))
			}
			method, query := http.MethodPut, url.Values{"prevExist": {"false"}}
			if inOrder {
				method, query = http.MethodPost, nil
			}
			needs := []rights.Need{rights.Write(rights.Key(Absolute(args)))}
			if directory || inOrder {
				needs = append(needs, rights.Write(rights.Prefix(below(Absolute(args)))))
			}
			return connect(a, cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := send(ctx, s, method, Absolute(args), query, form)
				if err != nil {
					return err
				}
				return a.Print(cmd, changeOutput(r))
			}, needs...)
		},
	}
	cmd.Flags().BoolVar(&directory, "dir", false, "create a directory even if the path does not end with a slash")
	cmd.Flags().BoolVar(&inOrder, "in-order", false, "create a file in the directory <path>, with a name that sorts after all others")
	cli.SecondsVar(cmd.Flags(), &ttl, "ttl", 0, "time to live in seconds (default: no limit)")
	return cmd
}

// RmCommand returns the command rm.
func RmCommand(a *cli.App) *cobra.Command {
	var directory, recursive, force bool
	cmd := &cobra.Command{
		Use:   "rm <path>",
		Short: "Remove a file or a directory",
		Example: `
{{program}} rm /config/app/colour
{{program}} rm --dir /services/web     # an empty directory
{{program}} rm -r /services            # a directory with its content`,
		SuggestFor:        []string{"rmdir"},
		ValidArgsFunction: a.CompleteKey(0),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("rm takes one path")
			}
			query := url.Values{}
			if recursive {
				query.Set("recursive", "true")
			}
			if directory {
				query.Set("dir", "true")
			}
			needs := []rights.Need{rights.Write(rights.Key(Absolute(args)))}
			if directory || recursive {
				needs = append(needs, rights.Write(rights.Prefix(below(Absolute(args)))))
			}
			return connect(a, cmd, func(ctx context.Context, s *cli.Session) error {
				r, err := send(ctx, s, http.MethodDelete, Absolute(args), query, nil)
				if force && isRefusal(err, keyNotFound) {
					return nil
				}
				if err != nil {
					return err
				}
				return a.Print(cmd, changeOutput(r))
			}, needs...)
		},
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "remove a directory with its content")
	cmd.Flags().BoolVar(&directory, "dir", false, "remove an empty directory")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "do not fail if the path does not exist")
	return a.Confirm(cmd, cli.About("Remove %q with all its content?").If(&recursive))
}

func changeOutput(r response) printer.Output {
	return printer.Output{JSON: r.raw, Simple: func(p *printer.Printer) { p.Linef("%s", r.Node.path()) }}
}
