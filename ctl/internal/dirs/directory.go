// Package dirs implements the commands for the directories of the v2 API: ls, tree, mk and rm.
package dirs

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/ctl/internal/app"
	"github.com/kvorum/kvorum/ctl/internal/cli"
	"github.com/kvorum/kvorum/ctl/internal/exit"
	"github.com/kvorum/kvorum/ctl/internal/printer"
	"github.com/kvorum/kvorum/ctl/internal/tty"
)

// The commands in this file treat keys as files in directories, through the v2
// API.

// node is a file or directory in a response of the v2 API.
type node struct {
	Key           string `json:"key"`
	Value         string `json:"value"`
	Dir           bool   `json:"dir"`
	TTL           int64  `json:"ttl"` // remaining seconds; 0: none
	ModifiedIndex uint64 `json:"modifiedIndex"`
	CreatedIndex  uint64 `json:"createdIndex"`
	Nodes         []node `json:"nodes"`
}

// name returns the last part of the key, with a slash for a directory.
func (n node) name() string {
	name := n.Key[strings.LastIndexByte(n.Key, '/')+1:]
	if n.Dir {
		name += "/"
	}
	return name
}

// path returns the key, with a slash for a directory.
func (n node) path() string {
	if n.Dir {
		return strings.TrimSuffix(n.Key, "/") + "/"
	}
	return n.Key
}

// Refusal is an error of the v2 API.
type Refusal struct {
	Code    int    `json:"errorCode"`
	Message string `json:"message"`
	Cause   string `json:"cause"`
	Index   uint64 `json:"index"`
}

func (r *Refusal) Error() string { return fmt.Sprintf("%s: %s", r.Message, r.Cause) }

const (
	keyNotFound       = 100
	notAFile          = 102
	directoryNotEmpty = 108
	unauthorized      = 110
)

// requestDirectory sends a request to the v2 API. It returns the node in the response,
// and the whole response.
func requestDirectory(a *app.App, cmd *cobra.Command, method, key string, query, form url.Values) (node, json.RawMessage, error) {
	cfg, err := a.Config(cmd)
	if err != nil {
		return node{}, nil, err
	}
	ctx, cancel := context.WithTimeout(cmd.Context(), a.CommandTimeout)
	defer cancel()
	var response struct {
		Node node `json:"node"`
	}
	body, err := requestKeys(ctx, a, cfg, method, key, query, form)
	if err == nil {
		err = json.Unmarshal(body, &response)
	}
	if err != nil {
		return node{}, nil, explainKeys(cmd.Context(), a, cfg, err)
	}
	return response.Node, bytes.TrimSpace(body), nil
}

// requestKeys sends a request for a key to the v2 API.
func requestKeys(ctx context.Context, a *app.App, cfg clientv3.Config, method, key string, query, form url.Values) ([]byte, error) {
	q := app.HTTPRequest{Method: method, Path: "/v2/keys" + key, Query: query, Header: http.Header{}, Body: form.Encode()}
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if cfg.Token != "" {
		q.Header.Set("Authorization", "Bearer "+cfg.Token)
	} else if cfg.Username != "" {
		q.Header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(cfg.Username+":"+cfg.Password)))
	}
	code, body, err := a.SendHTTP(ctx, cfg, q)
	if err != nil || code < http.StatusBadRequest {
		return body, err
	}
	refused := &Refusal{}
	if err := json.Unmarshal(body, refused); err != nil || refused.Code == 0 {
		return nil, &exit.Failure{
			Code: exit.Error,
			Err:  fmt.Errorf("the server responds to /v2/keys with %d %s", code, http.StatusText(code)),
			Hint: "Directories require the v2 API: start the server with --enable-v2.",
		}
	}
	return nil, refused
}

func explainKeys(ctx context.Context, a *app.App, cfg clientv3.Config, err error) error {
	var refused *Refusal
	switch {
	case errors.As(err, &refused):
		f := &exit.Failure{Code: exit.Error, Err: refused}
		switch refused.Code {
		case keyNotFound:
			f.Code = exit.NotFound
		case unauthorized:
			f.Code = exit.Permission
			f.Hint = "Log in with --user as a user with the permission for this path."
		case notAFile, directoryNotEmpty:
			f.Hint = "This is a directory. To remove it: rm --dir if it is empty, rm --recursive otherwise."
		}
		return f
	case exit.IsFailure(err):
		return err
	case ctx.Err() != nil:
		return &exit.Failure{Code: exit.Interrupted, Err: ctx.Err()}
	}
	return a.ExplainNoResponse(ctx, cfg, &exit.Failure{Code: exit.Error, Err: err})
}

// Absolute returns the path in args with a leading slash, by default "/".
func Absolute(args []string) string {
	if len(args) == 0 {
		return "/"
	}
	return path.Clean("/" + args[0])
}

func LsCommand(a *app.App) *cobra.Command {
	var recursive, long bool
	cmd := &cobra.Command{
		Use:     "ls [path]",
		Short:   "List a directory",
		GroupID: cli.GroupDirectories,
		Args:    app.AtMost(1),
		Long: `List the paths in a directory. Directories end with a slash.

Every key is a file: the key /config/app/colour is the file colour in the
directory /config/app. Names that begin with "_" are hidden: they are not listed,
but can be read.`,
		Example: `
{{program}} ls
{{program}} ls -r /config        # with all subdirectories
{{program}} ls -l /services      # with modified index, remaining seconds and size`,
		RunE: func(cmd *cobra.Command, args []string) error {
			query := url.Values{"sorted": {"true"}, "quorum": {"true"}}
			if recursive {
				query.Set("recursive", "true")
			}
			n, raw, err := requestDirectory(a, cmd, http.MethodGet, Absolute(args), query, nil)
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{
				JSON:   raw,
				Simple: func(p *printer.Printer) { list(p, n, long) },
				Table: func() ([]string, [][]string) {
					return []string{"path", "modified index", "ttl", "size"}, listed(n, nil)
				},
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
			p.Linef("%10s %6s %8s  %s", row[1], row[2], row[3], row[0])
		} else {
			p.Linef("%s", row[0])
		}
	}
}

func TreeCommand(a *app.App) *cobra.Command {
	var values bool
	cmd := &cobra.Command{
		Use:     "tree [path]",
		Short:   "Print a directory as a tree",
		GroupID: cli.GroupDirectories,
		Args:    app.AtMost(1),
		Example: `
{{program}} tree
{{program}} tree --values /config     # with the values of the files`,
		RunE: func(cmd *cobra.Command, args []string) error {
			n, raw, err := requestDirectory(a, cmd, http.MethodGet, Absolute(args), url.Values{"recursive": {"true"}, "sorted": {"true"}, "quorum": {"true"}}, nil)
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) {
				p.Linef("%s", Absolute(args))
				directories, files := tree(p, n.Nodes, "", values)
				p.Linef("\n%s, %s", printer.Plural(directories, "directory", "directories"), printer.Plural(files, "file", "files"))
				if directories+files == 0 && Absolute(args) == "/" {
					fmt.Fprintf(cmd.ErrOrStderr(), "Only keys that begin with / are in directories. For all: %s get --prefix \"\"\n", a.Called)
				}
			}})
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
			p.Linef("%s%s%s%s", indent, branch, n.name(), value)
			continue
		}
		directories++
		p.Linef("%s%s%s", indent, branch, n.name())
		d, f := tree(p, n.Nodes, indent+below, values)
		directories, files = directories+d, files+f
	}
	return directories, files
}

func MkCommand(a *app.App) *cobra.Command {
	var (
		directory, inOrder bool
		ttl                int64
	)
	cmd := &cobra.Command{
		Use:     "mk <path> [value]",
		Short:   "Create a file or a directory",
		GroupID: cli.GroupDirectories,
		Long: `Create a file or, if the path ends with a slash, a directory, with its parent
directories, and print its path. It is an error if it exists: of several clients
that create the same file, one succeeds.`,
		Example: `
{{program}} mk /config/app/colour blue
{{program}} mk /services/web/                          # a directory
{{program}} mk --ttl=30 /services/web/n1 10.0.0.1:80   # for 30 seconds
{{program}} mk --in-order /queue "resize 1.jpg"        # with a name that sorts after all others in /queue
{{program}} mk /config/app/settings < settings.yaml`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 || len(args) > 2 {
				return exit.BadArgsf("mk takes a path and a value")
			}
			form := url.Values{}
			directory = directory || strings.HasSuffix(args[0], "/") && !inOrder
			switch {
			case directory && (len(args) == 2 || inOrder):
				return exit.BadArgsf("a directory has no value and cannot be created with --in-order")
			case directory:
				form.Set("dir", "true")
			case len(args) == 2:
				form.Set("value", args[1])
			default:
				value, err := tty.ReadValue(cmd, "PATH")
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
			n, raw, err := requestDirectory(a, cmd, method, Absolute(args), query, form)
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) { p.Linef("%s", n.path()) }})
		},
	}
	cmd.Flags().BoolVar(&directory, "dir", false, "create a directory even if the path does not end with a slash")
	cmd.Flags().BoolVar(&inOrder, "in-order", false, "create a file in the directory <path>, with a name that sorts after all others")
	cmd.Flags().Int64Var(&ttl, "ttl", 0, "time to live in seconds (default: no limit)")
	return cmd
}

func RmCommand(a *app.App) *cobra.Command {
	var directory, recursive, force bool
	cmd := &cobra.Command{
		Use:     "rm <path>",
		Short:   "Remove a file or a directory",
		GroupID: cli.GroupDirectories,
		Example: `
{{program}} rm /config/app/colour
{{program}} rm --dir /services/web     # an empty directory
{{program}} rm -r /services            # a directory with its content`,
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
			n, raw, err := requestDirectory(a, cmd, http.MethodDelete, Absolute(args), query, nil)
			if refused := (*Refusal)(nil); force && errors.As(err, &refused) && refused.Code == keyNotFound {
				return nil
			}
			if err != nil {
				return err
			}
			return a.Print(cmd, printer.Output{JSON: raw, Simple: func(p *printer.Printer) { p.Linef("%s", n.path()) }})
		},
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "remove a directory with its content")
	cmd.Flags().BoolVar(&directory, "dir", false, "remove an empty directory")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "do not fail if the path does not exist")
	return cmd
}
