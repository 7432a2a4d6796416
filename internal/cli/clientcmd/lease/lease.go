// Package lease implements the lease commands.
package lease

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/kvorum/kvorum/internal/cli"
	"github.com/kvorum/kvorum/internal/cli/exit"
	"github.com/kvorum/kvorum/internal/cli/printer"
	"github.com/kvorum/kvorum/internal/cli/rights"
	"github.com/kvorum/kvorum/internal/connect/failover"
	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/internal/system/timeparse"
)

// Command returns the command lease.
func Command(a *cli.App) *cobra.Command {
	return cli.Family(&cobra.Command{
		Use:        "lease",
		SuggestFor: []string{"ttl", "expire"},
		Short:      "Manage leases: grant, revoke, timetolive, list, keep-alive",
		Long: `A lease expires after its TTL unless it is kept alive. Keys that are attached to
it (put --lease) are deleted when it expires.`,
		Example: `
{{program}} lease grant 60
{{program}} put --lease=694d81417acd4754 host/a up
{{program}} lease keep-alive 694d81417acd4754`,
	}, leaseGrantCommand(a), leaseRevokeCommand(a), leaseTimeToLiveCommand(a), leaseListCommand(a), leaseKeepAliveCommand(a))
}

func leaseGrantCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:        "grant <seconds>",
		SuggestFor: []string{"add", "create"},
		Short:      "Create a lease with a TTL in seconds",
		Example:    "{{program}} lease grant 60",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("lease grant command needs TTL argument")
			}
			ttl, err := strconv.ParseInt(args[0], 10, 64)
			parse := timeparse.ParseWithUnit
			if a.Called == cli.Etcdctl {
				parse = time.ParseDuration
			}
			if d, unit := parse(args[0]); err != nil && unit == nil && d >= time.Second {
				ttl, err = int64(d/time.Second), nil
			}
			if err != nil {
				return &exit.Failure{Code: exit.BadArgs, Err: fmt.Errorf("bad TTL (%w)", err), Hint: "Expected a number of seconds, or a duration such as 5m."}
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if err := a.NoTable(); err != nil {
					return err
				}
				r, err := s.Grant(ctx, ttl)
				if err != nil {
					return fmt.Errorf("failed to grant lease (%w)", err)
				}
				return a.Print(cmd, leaseGrantOutput(r))
			})
		},
	}
}

func leaseRevokeCommand(a *cli.App) *cobra.Command {
	return a.Confirm(&cobra.Command{
		Use:        "revoke <id>",
		SuggestFor: []string{"delete", "del", "remove"},
		Short:      "Revoke a lease and delete the keys attached to it",
		Example:    "{{program}} lease revoke 694d81417acd4754",
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("lease revoke command needs 1 argument")
			}
			id, err := leaseID(a, args[0])
			if err != nil {
				return err
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				if err := a.NoTable(); err != nil {
					return err
				}
				r, err := s.Revoke(ctx, id)
				if err != nil {
					return fmt.Errorf("failed to revoke lease (%w)", err)
				}
				return a.Print(cmd, leaseRevokeOutput(id, r))
			}, cli.Needs(rights.Write(rights.LeaseKeys())))
		},
	}, cli.About("Revoke the lease %s, and delete its keys?"))
}

func leaseTimeToLiveCommand(a *cli.App) *cobra.Command {
	var keys bool
	cmd := &cobra.Command{
		Use:        "timetolive <id>",
		SuggestFor: []string{"ttl", "get", "show"},
		Short:      "Print the remaining time of a lease",
		Example: `
{{program}} lease timetolive 694d81417acd4754
{{program}} lease timetolive --keys 694d81417acd4754   # with the attached keys`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("lease timetolive command needs lease ID as argument")
			}
			id, err := leaseID(a, args[0])
			if err != nil {
				return err
			}
			var options []clientv3.LeaseOption
			if keys {
				options = append(options, clientv3.WithAttachedKeys())
			}
			return callLeases(a, cmd, rights.Read(rights.LeaseKeys()), func(ctx context.Context, s *cli.Session) error {
				r, err := s.TimeToLive(ctx, id, options...)
				if err != nil {
					return err
				}
				return a.Print(cmd, leaseTimeToLiveOutput(r, keys))
			})
		},
	}
	cmd.Flags().BoolVar(&keys, "keys", false, "print the attached keys too")
	return cmd
}

func leaseListCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List all leases",
		Example: "{{program}} lease list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return callLeases(a, cmd, rights.AllLeases, func(ctx context.Context, s *cli.Session) error {
				s.WarnWithoutQuorum(ctx)
				r, err := s.Leases(ctx)
				if err != nil {
					return err
				}
				return a.Print(cmd, leaseListOutput(r))
			})
		},
	}
}

func leaseKeepAliveCommand(a *cli.App) *cobra.Command {
	var once bool
	cmd := &cobra.Command{
		Use:   "keep-alive <id>",
		Short: "Keep a lease alive until interrupted",
		Long: `Keep a lease alive until the command is interrupted or the lease is revoked, and
print a line for each renewal. While the cluster is unavailable, keep trying.`,
		Example: `
{{program}} lease keep-alive 694d81417acd4754
{{program}} lease keep-alive --once 694d81417acd4754`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return exit.BadArgsf("lease keep-alive command needs lease ID as argument")
			}
			id, err := leaseID(a, args[0])
			if err != nil {
				return err
			}
			if once {
				return callLeases(a, cmd, rights.Write(rights.LeaseKeys()), func(ctx context.Context, s *cli.Session) error {
					r, err := s.KeepAliveOnce(ctx, id)
					if errors.Is(err, rpctypes.ErrLeaseNotFound) {
						return &exit.Failure{Code: exit.NotFound, Err: err}
					}
					if err != nil {
						return err
					}
					return a.Print(cmd, leaseKeepAliveOutput(r))
				})
			}
			return a.Connect(cmd, func(ctx context.Context, s *cli.Session) error {
				err := keepAlive(ctx, a, cmd, s, id)
				if ctx.Err() != nil {
					return exit.ByInterrupt()
				}
				if err != nil {
					return err
				}
				if a.WriteOut == printer.FormatSimple {
					fmt.Fprintf(cmd.OutOrStdout(), "lease %016x expired or revoked.\n", id)
				}
				return nil
			}, cli.NoDeadline)
		},
	}
	cmd.Flags().BoolVar(&once, "once", false, "renew the lease once and exit")
	return cmd
}

// keepAlive renews a lease until a member confirms that it no longer exists. The client library gives up after
// one TTL without a response, but a lease outlasts an outage of the cluster.
func keepAlive(ctx context.Context, a *cli.App, cmd *cobra.Command, s *cli.Session, id clientv3.LeaseID) error {
	var retry pause.Backoff
	var causes failover.OutageCauses
	for ctx.Err() == nil {
		renewals, err := s.KeepAlive(ctx, id)
		if err != nil {
			return err
		}
		for r := range renewals {
			causes.End()
			if err := a.Print(cmd, leaseKeepAliveOutput(r)); err != nil {
				return err
			}
		}
		limited, cancel := context.WithTimeout(ctx, a.CommandTimeout)
		_, err = s.KeepAliveOnce(limited, id)
		cancel()
		switch {
		case errors.Is(err, rpctypes.ErrLeaseNotFound):
			return nil
		case kvstore.Denied(err): // etcdctl reports this as an expiry, with exit code 0
			fmt.Fprintf(cli.Diagnostics(cmd), "The lease cannot be renewed: %v.\n", err)
			if cli.IsDenial(err) {
				cmd.PrintErrln(strings.Join(s.Grants(ctx, rights.Write(rights.LeaseKeys())), "\n"))
			}
			return nil
		case err != nil && ctx.Err() == nil && causes.Add(err):
			fmt.Fprintf(cli.Diagnostics(cmd), "The lease cannot be renewed: %v. Retrying.\n", err)
		}
		retry.Wait(ctx)
	}
	return nil
}

// callLeases is Connect for the commands whose failed requests etcdctl reports
// with the exit code of a bad connection.
func callLeases(a *cli.App, cmd *cobra.Command, need rights.Need, do func(context.Context, *cli.Session) error) error {
	err := a.Connect(cmd, do, cli.Needs(need))
	var f *exit.Failure
	if errors.As(err, &f) {
		switch f.Code {
		case exit.Error, exit.BadConnection, exit.NotFound, exit.Permission:
			f.Etcdctl = exit.BadConnection
		}
	}
	return err
}

func leaseID(a *cli.App, text string) (clientv3.LeaseID, error) {
	id, err := a.ParseLeaseID(text)
	if err != nil {
		return 0, exit.BadArgsf("bad lease ID arg (%w), expecting ID in Hex", err)
	}
	return id, nil
}
