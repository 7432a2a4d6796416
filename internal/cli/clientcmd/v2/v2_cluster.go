package v2

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/tty"
	"github.com/kvorum/kvorum/internal/connect/apiclient"
)

type v2Member struct {
	ID         string   `json:"id,omitempty"`
	Name       string   `json:"name,omitempty"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs,omitempty"`
}

func (c *v2) members(cmd *cobra.Command) ([]v2Member, error) {
	var list struct{ Members []v2Member }
	err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: "/v2/members"}, &list)
	return list.Members, err
}

// jsonRequest returns a request with a value as its body.
func jsonRequest(method, path string, body any) apiclient.Request {
	text, err := json.Marshal(body)
	if err != nil {
		panic(err) // only structs of text are sent
	}
	return apiclient.Request{Method: method, Path: path, Body: text, Header: http.Header{"Content-Type": {"application/json"}}}
}

func (c *v2) memberCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "list", Short: "List the members",
		RunE: func(cmd *cobra.Command, _ []string) error {
			all, err := c.members(cmd)
			if err != nil {
				return err
			}
			var leader v2Member
			if err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: "/v2/members/leader"}, &leader); err != nil {
				fmt.Fprintln(cmd.ErrOrStderr(), "Failed to get leader: ", err)
			}
			for _, m := range all {
				if m.Name == "" {
					fmt.Fprintf(stdout(cmd), "%s[unstarted]: peerURLs=%s\n", m.ID, strings.Join(m.PeerURLs, ","))
					continue
				}
				fmt.Fprintf(stdout(cmd), "%s: name=%s peerURLs=%s clientURLs=%s isLeader=%v\n", m.ID, m.Name,
					strings.Join(m.PeerURLs, ","), strings.Join(m.ClientURLs, ","), m.ID == leader.ID)
			}
			return nil
		},
	}
	add := &cobra.Command{
		Use: "add <name> <peerURL>", Short: "Add a member, and print the settings to start it with", Args: v2Arguments(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			var m v2Member
			if err := c.call(cmd, jsonRequest(http.MethodPost, "/v2/members", v2Member{PeerURLs: strings.Split(args[1], ",")}), &m); err != nil {
				return err
			}
			all, err := c.members(cmd)
			if err != nil {
				return err
			}
			var cluster []string
			for _, other := range all {
				if other.ID == m.ID {
					other.Name = args[0]
				}
				for _, u := range other.PeerURLs {
					cluster = append(cluster, other.Name+"="+u)
				}
			}
			fmt.Fprintf(stdout(cmd), "Added member named %s with ID %s to cluster\n\nETCD_NAME=%q\nETCD_INITIAL_CLUSTER=%q\nETCD_INITIAL_CLUSTER_STATE=\"existing\"\n",
				args[0], m.ID, args[0], strings.Join(cluster, ","))
			return nil
		},
	}
	// change returns a command for the member whose ID is its first argument.
	change := func(use, short, done string, n int, request func(path string, args []string) apiclient.Request) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: v2Arguments(n),
			RunE: func(cmd *cobra.Command, args []string) error {
				all, err := c.members(cmd)
				if err != nil {
					return err
				}
				if !slices.ContainsFunc(all, func(m v2Member) bool { return m.ID == args[0] }) {
					return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("couldn't find a member in the cluster with an ID of %s", args[0])}
				}
				if err := c.call(cmd, request("/v2/members/"+args[0], args)); err != nil {
					return err
				}
				fmt.Fprintf(stdout(cmd), done+"\n", args[0])
				return nil
			},
		}
	}
	return cli.Family(&cobra.Command{Use: "member", Short: "List, add, update and remove members"}, list, add,
		change("update <id> <peerURLs>", "Change the peer URLs of a member", "Updated member with ID %s in cluster", 2, func(path string, args []string) apiclient.Request {
			return jsonRequest(http.MethodPut, path, v2Member{PeerURLs: strings.Split(args[1], ",")})
		}),
		change("remove <id>", "Remove a member", "Removed member %s from cluster", 1, func(path string, _ []string) apiclient.Request {
			return apiclient.Request{Method: http.MethodDelete, Path: path}
		}))
}

func v2Arguments(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) != n {
			return &exit.Failure{Code: exit.Error, Err: fmt.Errorf("wrong number of arguments: %s", cmd.UseLine())}
		}
		return nil
	}
}

func (c *v2) healthCommand() *cobra.Command {
	var forever bool
	cmd := &cobra.Command{
		Use: "cluster-health", Short: "Check the health of each member",
		RunE: func(cmd *cobra.Command, _ []string) error {
			for {
				err := c.health(cmd)
				if !forever {
					return err
				}
				fmt.Fprintf(stdout(cmd), "\nnext check after 10 second...\n\n")
				select {
				case <-cmd.Context().Done():
					return exit.ByInterrupt()
				case <-time.After(10 * time.Second):
				}
			}
		},
	}
	cmd.Flags().BoolVarP(&forever, "forever", "f", false, "check every ten seconds until interrupted")
	return cmd
}

func (c *v2) health(cmd *cobra.Command) error {
	out := stdout(cmd)
	all, err := c.members(cmd)
	if err != nil {
		fmt.Fprintln(out, "cluster may be unhealthy: failed to list members")
		return err
	}
	cfg, err := c.config(cmd)
	if err != nil {
		return err
	}
	healthy := 0
	for _, m := range all {
		if len(m.ClientURLs) == 0 {
			fmt.Fprintf(out, "member %s is unreachable: no available published client urls\n", m.ID)
			continue
		}
		if answered := slices.ContainsFunc(m.ClientURLs, func(u string) bool {
			well, err := c.isHealthy(cmd.Context(), cfg, u)
			switch {
			case err != nil:
				fmt.Fprintf(out, "failed to check the health of member %s on %s: %v\n", m.ID, u, err)
				return false
			case well:
				healthy++
				fmt.Fprintf(out, "member %s is healthy: got healthy result from %s\n", m.ID, u)
			default:
				fmt.Fprintf(out, "member %s is unhealthy: got unhealthy result from %s\n", m.ID, u)
			}
			return true
		}); !answered {
			fmt.Fprintf(out, "member %s is unreachable: %v are all unreachable\n", m.ID, m.ClientURLs)
		}
	}
	verdict := "unavailable"
	if healthy == len(all) {
		verdict = "healthy"
	} else if healthy > len(all)/2 {
		verdict = "degraded"
	}
	fmt.Fprintln(out, "cluster is "+verdict)
	if healthy < len(all) {
		return &exit.Failure{Code: exit.Unhealthy, Etcdctl: v2Unhealthy}
	}
	return nil
}

func (c *v2) isHealthy(ctx context.Context, cfg clientv3.Config, endpoint string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.totalTimeout)
	defer cancel()
	r, err := c.exchange(ctx, c.Only(cfg, endpoint), apiclient.Request{Method: http.MethodGet, Path: "/health", Header: http.Header{}})
	var response struct{ Health string }
	if err == nil {
		err = json.Unmarshal(r.Body, &response)
	}
	return response.Health == "true", err
}

// v2Permissions are the rights of a role.
type v2Permissions struct {
	KV struct {
		Read  []string `json:"read,omitempty"`
		Write []string `json:"write,omitempty"`
	} `json:"kv"`
}

type v2Role struct {
	Role        string         `json:"role"`
	Permissions *v2Permissions `json:"permissions,omitempty"`
	Grant       *v2Permissions `json:"grant,omitempty"`
	Revoke      *v2Permissions `json:"revoke,omitempty"`
}

type v2User struct {
	User     string   `json:"user"`
	Password string   `json:"password,omitempty"`
	Grant    []string `json:"grant,omitempty"`
	Revoke   []string `json:"revoke,omitempty"`
}

// act returns a command for a user or role, which sends a request and prints that it was done.
func (c *v2) act(use, short, done string, request func(cmd *cobra.Command, name string) (apiclient.Request, error)) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: v2Arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			name, _, _ := strings.Cut(args[0], ":")
			q, err := request(cmd, args[0])
			if err != nil {
				return err
			}
			if err := c.call(cmd, q); err != nil {
				return err
			}
			fmt.Fprintln(stdout(cmd), strings.Replace(done, "%s", name, 1))
			return nil
		},
	}
}

func (c *v2) userCommand() *cobra.Command {
	path := func(name string) string { return "/v2/auth/users/" + url.PathEscape(name) }
	list := &cobra.Command{
		Use: "list", Short: "List the users",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var found struct{ Users []struct{ User string } }
			err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: "/v2/auth/users"}, &found)
			for _, u := range found.Users {
				fmt.Fprintln(stdout(cmd), u.User)
			}
			return err
		},
	}
	get := &cobra.Command{
		Use: "get <user>", Short: "Show the roles of a user", Args: v2Arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			var found struct {
				User  string
				Roles []v2Role
			}
			if err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: path(args[0])}, &found); err != nil {
				return err
			}
			names := ""
			for _, r := range found.Roles {
				names += " " + r.Role
			}
			fmt.Fprintf(stdout(cmd), "User: %s\nRoles: %s\n", found.User, names)
			return nil
		},
	}
	withPassword := func(cmd *cobra.Command, text string) (apiclient.Request, error) {
		name, password, given := strings.Cut(text, ":")
		if !given {
			var err error
			if password, err = tty.ReadPassword(cmd, "New password: "); err != nil {
				return apiclient.Request{}, err
			}
		}
		if password == "" {
			return apiclient.Request{}, &exit.Failure{Code: exit.Error, Err: errors.New("the password is empty")}
		}
		return jsonRequest(http.MethodPut, path(name), v2User{User: name, Password: password}), nil
	}
	var roles string
	withRoles := func(grant bool) func(*cobra.Command, string) (apiclient.Request, error) {
		return func(_ *cobra.Command, name string) (apiclient.Request, error) {
			if roles == "" {
				return apiclient.Request{}, &exit.Failure{Code: exit.Error, Err: errors.New("--roles is missing: the roles, separated by commas")}
			}
			u := v2User{User: name}
			if names := strings.Split(roles, ","); grant {
				u.Grant = names
			} else {
				u.Revoke = names
			}
			return jsonRequest(http.MethodPut, path(name), u), nil
		}
	}
	grant, revoke := c.act("grant <user>", "Grant roles to a user", "User %s updated", withRoles(true)), c.act("revoke <user>", "Revoke roles from a user", "User %s updated", withRoles(false))
	for _, cmd := range []*cobra.Command{grant, revoke} {
		cmd.Flags().StringVar(&roles, "roles", "", "roles, separated by commas")
	}
	return cli.Family(&cobra.Command{Use: "user", Short: "Manage users"}, list, get, grant, revoke,
		c.act("add <user>", "Add a user", "User %s created", withPassword),
		c.act("passwd <user>", "Change the password of a user", "Password updated", withPassword),
		c.act("remove <user>", "Remove a user", "User %s removed", func(_ *cobra.Command, name string) (apiclient.Request, error) {
			return apiclient.Request{Method: http.MethodDelete, Path: path(name)}, nil
		}))
}

func (c *v2) roleCommand() *cobra.Command {
	path := func(name string) string { return "/v2/auth/roles/" + url.PathEscape(name) }
	list := &cobra.Command{
		Use: "list", Short: "List the roles",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var found struct{ Roles []v2Role }
			err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: "/v2/auth/roles"}, &found)
			for _, r := range found.Roles {
				fmt.Fprintln(stdout(cmd), r.Role)
			}
			return err
		},
	}
	get := &cobra.Command{
		Use: "get <role>", Short: "Show the permissions of a role", Args: v2Arguments(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			r := v2Role{Permissions: &v2Permissions{}}
			if err := c.call(cmd, apiclient.Request{Method: http.MethodGet, Path: path(args[0])}, &r); err != nil {
				return err
			}
			fmt.Fprintf(stdout(cmd), "Role: %s\nKV Read:\n", r.Role)
			for _, p := range r.Permissions.KV.Read {
				fmt.Fprintf(stdout(cmd), "\t%s\n", p)
			}
			fmt.Fprintln(stdout(cmd), "KV Write:")
			for _, p := range r.Permissions.KV.Write {
				fmt.Fprintf(stdout(cmd), "\t%s\n", p)
			}
			return nil
		},
	}
	var keys string
	var read, write, both bool
	rights := func(grant bool) func(*cobra.Command, string) (apiclient.Request, error) {
		return func(_ *cobra.Command, name string) (apiclient.Request, error) {
			if keys == "" || (!read && !write && !both) {
				return apiclient.Request{}, &exit.Failure{Code: exit.Error, Err: errors.New("--path and one of --read, --write or --readwrite are required")}
			}
			p := &v2Permissions{}
			if read || both {
				p.KV.Read = []string{keys}
			}
			if write || both {
				p.KV.Write = []string{keys}
			}
			r := v2Role{Role: name}
			if grant {
				r.Grant = p
			} else {
				r.Revoke = p
			}
			return jsonRequest(http.MethodPut, path(name), r), nil
		}
	}
	grant, revoke := c.act("grant <role>", "Grant permissions to a role", "Role %s updated", rights(true)), c.act("revoke <role>", "Revoke permissions from a role", "Role %s updated", rights(false))
	for _, cmd := range []*cobra.Command{grant, revoke} {
		cmd.Flags().StringVar(&keys, "path", "", "key, or all keys that begin with PATH*")
		cmd.Flags().BoolVar(&read, "read", false, "permission to read")
		cmd.Flags().BoolVar(&write, "write", false, "permission to write")
		cmd.Flags().BoolVar(&both, "readwrite", false, "permission to read and write")
	}
	return cli.Family(&cobra.Command{Use: "role", Short: "Manage roles"}, list, get, grant, revoke,
		c.act("add <role>", "Add a role", "Role %s created", func(_ *cobra.Command, name string) (apiclient.Request, error) {
			return jsonRequest(http.MethodPut, path(name), v2Role{Role: name}), nil
		}),
		c.act("remove <role>", "Remove a role", "Role %s removed", func(_ *cobra.Command, name string) (apiclient.Request, error) {
			return apiclient.Request{Method: http.MethodDelete, Path: path(name)}, nil
		}))
}

func (c *v2) authCommand() *cobra.Command {
	set := func(use, short, method, done string) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short,
			RunE: func(cmd *cobra.Command, _ []string) error {
				err := c.call(cmd, apiclient.Request{Method: method, Path: "/v2/auth/enable"})
				if err == nil {
					fmt.Fprintln(stdout(cmd), done)
				}
				return err
			},
		}
	}
	return cli.Family(&cobra.Command{Use: "auth", Short: "Enable or disable authentication"},
		set("enable", "Require authentication for each request", http.MethodPut, "Authentication Enabled"),
		set("disable", "Permit all requests", http.MethodDelete, "Authentication Disabled"))
}
