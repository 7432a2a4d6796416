package v2

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kvorum/kvorum/internal/cli/exit"
)

// keyCommands returns the commands for keys and directories.
func (c *v2) keyCommands() []*cobra.Command {
	// write returns a command that writes a key or, if it has no value, a directory.
	write := func(name, short string, hasValue bool, conditions url.Values) *cobra.Command {
		var ttl, index int
		var before string
		var inOrder bool
		use := name + " <key>"
		if hasValue {
			use += " <value>"
		}
		cmd := &cobra.Command{Use: use, Short: short, Args: v2Key}
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			method, query, form := http.MethodPut, url.Values{}, url.Values{}
			for condition, values := range conditions {
				query[condition] = values
			}
			if hasValue {
				value, err := v2Value(cmd, args, 1)
				if err != nil {
					return err
				}
				form.Set("value", value)
			} else {
				query.Set("dir", "true")
			}
			if ttl > 0 {
				form.Set("ttl", fmt.Sprint(ttl))
			}
			if before != "" {
				query.Set("prevValue", before)
			}
			if index > 0 {
				query.Set("prevIndex", fmt.Sprint(index))
			}
			if inOrder {
				method, query = http.MethodPost, url.Values{}
			}
			r, err := c.keys(cmd, method, args[0], query, form)
			if err != nil || (r.Node.Dir && c.output == "simple") {
				return err
			}
			return c.print(stdout(cmd), r)
		}
		cmd.Flags().IntVar(&ttl, "ttl", 0, "time to live in seconds")
		if name == "set" {
			cmd.Flags().StringVar(&before, "swap-with-value", "", "write only if the key has this value")
			cmd.Flags().IntVar(&index, "swap-with-index", 0, "write only if the key was last modified at this index")
		}
		if name == "mk" {
			cmd.Flags().BoolVar(&inOrder, "in-order", false, "create a key in the directory <key>, with a name that sorts after all others")
		}
		return cmd
	}
	return []*cobra.Command{
		write("set", "Set the value of a key", true, nil),
		write("mk", "Create a key", true, url.Values{"prevExist": {"false"}}),
		write("update", "Change the value of a key that exists", true, url.Values{"prevExist": {"true"}}),
		write("mkdir", "Create a directory", false, url.Values{"prevExist": {"false"}}),
		write("setdir", "Create a directory, or change its time to live", false, nil),
		write("updatedir", "Change the time to live of a directory that exists", false, url.Values{"prevExist": {"true"}}),
		c.getCommand(), c.lsCommand(), c.rmCommand("rm"), c.rmCommand("rmdir"),
	}
}

func (c *v2) getCommand() *cobra.Command {
	var sorted, quorum bool
	cmd := &cobra.Command{
		Use: "get <key>", Short: "Print the value of a key", Args: v2Key,
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := c.keys(cmd, http.MethodGet, args[0], url.Values{"sorted": {fmt.Sprint(sorted)}, "quorum": {fmt.Sprint(quorum)}}, nil)
			if err != nil {
				return err
			}
			if r.Node.Dir {
				fmt.Fprintf(cmd.ErrOrStderr(), "%s: is a directory\n", r.Node.Key)
				return &exit.Failure{Code: exit.Error}
			}
			return c.print(stdout(cmd), r)
		},
	}
	cmd.Flags().BoolVar(&sorted, "sort", false, "sort the result")
	cmd.Flags().BoolVarP(&quorum, "quorum", "q", false, "require a quorum for the read")
	return cmd
}

func (c *v2) lsCommand() *cobra.Command {
	var sorted, quorum, recursive, slash bool
	cmd := &cobra.Command{
		Use: "ls [key]", Short: "List a directory",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				args = []string{"/"}
			}
			r, err := c.keys(cmd, http.MethodGet, args[0], url.Values{"sorted": {fmt.Sprint(sorted)}, "quorum": {fmt.Sprint(quorum)}, "recursive": {fmt.Sprint(recursive)}}, nil)
			if err != nil {
				return err
			}
			if c.output != "simple" {
				return c.print(stdout(cmd), r)
			}
			if !r.Node.Dir {
				fmt.Fprintln(stdout(cmd), r.Node.Key)
			}
			var list func(n *v2Node)
			list = func(n *v2Node) {
				for _, n := range n.Nodes {
					name := n.Key
					if slash && n.Dir && !strings.HasSuffix(name, "/") {
						name += "/"
					}
					fmt.Fprintln(stdout(cmd), name)
					if recursive {
						list(n)
					}
				}
			}
			list(r.Node)
			return nil
		},
	}
	cmd.Flags().BoolVar(&sorted, "sort", false, "sort the result")
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "list everything below the directory")
	cmd.Flags().BoolVarP(&slash, "slash", "p", false, "append a slash to directory names")
	cmd.Flags().BoolVarP(&quorum, "quorum", "q", false, "require a quorum for the read")
	return cmd
}

// rmCommand returns rm, or rmdir, which is rm --dir.
func (c *v2) rmCommand(name string) *cobra.Command {
	var directory, recursive bool
	var value string
	var index int
	cmd := &cobra.Command{Use: name + " <key>", Short: "Remove a key or a directory", Args: v2Key}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		query := url.Values{"dir": {fmt.Sprint(directory || name == "rmdir")}, "recursive": {fmt.Sprint(recursive)}}
		if value != "" {
			query.Set("prevValue", value)
		}
		if index > 0 {
			query.Set("prevIndex", fmt.Sprint(index))
		}
		r, err := c.keys(cmd, http.MethodDelete, args[0], query, nil)
		if err != nil || (r.Node.Dir && c.output == "simple") {
			return err
		}
		return c.print(stdout(cmd), r)
	}
	if name == "rm" {
		cmd.Flags().BoolVar(&directory, "dir", false, "remove an empty directory, too")
		cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "remove a directory with everything below it")
		cmd.Flags().StringVar(&value, "with-value", "", "remove only if the key has this value")
		cmd.Flags().IntVar(&index, "with-index", 0, "remove only if the key was last modified at this index")
	}
	return cmd
}
